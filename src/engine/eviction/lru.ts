import { type EntryIndex, NIL } from '../entry-table.ts'
import { FifoPolicy } from './fifo.ts'
import type { IsUsefulVictim } from './policy.ts'

/**
 * Exact LRU (least recently used): evicts the entry that has gone longest without a read or write. The policy is a FIFO
 * queue in which a read also moves the entry to the end.
 *
 * When this node becomes primary of a partition, it merges the inherited entries with its own by the time of their last
 * use.
 *
 * Those times are rounded, and in doubt the node's own entry is evicted first. There is one exception. A follower that
 * is short of memory needs this node to evict from the partitions that the follower holds. If the own entry is outside
 * those partitions, an inherited entry from within them is evicted instead, if its time is earlier.
 */
export class LruPolicy extends FifoPolicy {
  /** The last entry of `list` that has not been used since the takeover, or NIL if there is none. */
  #lastBeforeTakeover: EntryIndex = NIL

  tookOver(): void {
    if (this.inheritedEntries.oldest === NIL) this.#lastBeforeTakeover = this.list.last
  }

  override inserted(e: EntryIndex): void {
    super.inserted(e)
    // This matters for the writes that keep an old creation time.
    this.noteUse(e, false)
  }

  override touched(e: EntryIndex): void {
    this.noteUse(e, false)
    if (this.list.last === e && this.#lastBeforeTakeover !== e) return
    this.removed(e)
    this.list.append(e)
  }

  override removed(e: EntryIndex): void {
    if (this.#lastBeforeTakeover === e) this.#lastBeforeTakeover = this.table.previous(e)
    super.removed(e)
  }

  override victim(helps?: IsUsefulVictim): EntryIndex {
    const inherited = this.inheritedEntries
    const next = this.#leastRecent()
    if (helps === undefined || next === NIL || helps(next)) return next
    return inherited.older(inherited.oldestOf(helps), next)
  }

  #leastRecent(): EntryIndex {
    const { first } = this.list
    const isFromBeforeTakeover = this.#lastBeforeTakeover !== NIL
    // An entry that was written long ago has a coarse time, which must not shield the cold entries behind it.
    return isFromBeforeTakeover && this.inheritedEntries.mayPrecede(first) ? first : super.victim()
  }
}
