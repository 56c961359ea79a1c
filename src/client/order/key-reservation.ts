/**
 * A long `mget`, `mset`, `mdelete` or batch sends its list in portions, so a later call could overtake an unsent item
 * (a *member*) of the list. To prevent that, the long call reserves its unsent keys. When a later call uses one of
 * them, the members with that key are sent at once. So the order holds, and the later call does not wait for the other
 * keys.
 *
 * The keys are indexed when another call of the region first asks for one. The index is a chained hash table in two
 * typed arrays, because a `Map` of a million keys would hold the event loop several times as long.
 */

import type { PendingWrite } from './pending-writes.ts'

/** The list of a call that is sent in portions. Its members are identified by their positions. */
export interface ReservedList {
  /** The number of members, or 0 if they are not known in advance. */
  readonly length: number
  /** How many members from the start of the list have been sent in their portions. */
  readonly takenCount: number
  readonly isWrite: boolean
  readonly prefix: string
  keyAt(position: number): unknown
  /** Submits the member, unless that has been done. @throws CacheError OVERLOADED */
  sendEarly(position: number): void
}

export class KeyReservation<L extends ReservedList = ReservedList> {
  /** The sequence number of the reserving call among the client's operations. */
  readonly number: number
  readonly list: L
  /** Called with each write that the reserving call submits. */
  onWriteSubmitted: ((write: PendingWrite) => void) | undefined
  /** For each hash bucket, the first list position in its chain. Positions are stored plus 1, so that 0 means none. */
  #heads: Int32Array | undefined
  /** For each list position, the next position in its chain, plus 1. Chains are in ascending order. */
  #next: Int32Array = new Int32Array(0)

  constructor(number: number, list: L) {
    this.number = number
    this.list = list
  }

  /** Sends the unsent members that have the key, in their order. @param prefixedKey the key with its prefix */
  send(prefixedKey: string): void {
    const { list } = this
    if (list.length === 0 || !prefixedKey.startsWith(list.prefix)) return
    const key = prefixedKey.slice(list.prefix.length)
    this.#heads ??= this.#buildIndex()
    const [heads, next] = [this.#heads, this.#next]
    const bucket = hashOf(key) & (heads.length - 1)
    let previousPosition = -1
    for (let position = (heads[bucket] ?? 0) - 1; position >= 0; position = (next[position] ?? 0) - 1) {
      if (position >= list.takenCount && list.keyAt(position) !== key) {
        previousPosition = position
        continue
      }
      if (position >= list.takenCount) list.sendEarly(position)
      // A member that was sent leaves the chain, so that a key which is listed often is not slow to look up.
      if (previousPosition < 0) heads[bucket] = next[position] ?? 0
      else next[previousPosition] = next[position] ?? 0
    }
  }

  /** Whether a member with the key may still be unsent. @param prefixedKey the key with its prefix */
  has(prefixedKey: string): boolean {
    const { list } = this
    if (list.length === 0 || !prefixedKey.startsWith(list.prefix)) return false
    const key = prefixedKey.slice(list.prefix.length)
    this.#heads ??= this.#buildIndex()
    const first = this.#heads[hashOf(key) & (this.#heads.length - 1)] ?? 0
    for (let position = first - 1; position >= 0; position = (this.#next[position] ?? 0) - 1)
      if (position >= list.takenCount && list.keyAt(position) === key) return true
    return false
  }

  #buildIndex(): Int32Array {
    const { list } = this
    const heads = new Int32Array(2 ** Math.ceil(Math.log2(list.length)))
    const next = new Int32Array(list.length)
    for (let position = list.length - 1, first = list.takenCount; position >= first; position--) {
      const key = list.keyAt(position)
      if (typeof key !== 'string') continue
      const bucket = hashOf(key) & (heads.length - 1)
      next[position] = heads[bucket] ?? 0
      heads[bucket] = position + 1
    }
    this.#next = next
    return heads
  }
}

/** FNV-1a over the UTF-16 code units. */
export function hashOf(key: string): number {
  let hash = 0x811c_9dc5 | 0
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x0100_0193)
  return hash ^ (hash >>> 15)
}
