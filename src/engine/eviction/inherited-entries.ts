/**
 * Tracks a region's inherited entries: entries that already existed when this node became primary of their partition,
 * and that have not been used since. Their last read times are unknown, so they are ordered by write time.
 *
 * In a full cache, though, the oldest entries are the popular ones. An entry that is older than the newest evicted entry
 * of its partition must have been used since it was written. Such *survivors* are kept apart from the *recent* entries,
 * so that a policy can evict them last (docs/internals/decisions/0046-survivors-of-eviction.md).
 *
 * A partition's entries arrive in batches, and each batch becomes one list in write order. The lists are kept sorted by
 * their first entries, which merges the lists lazily as entries are evicted. Each step of a takeover therefore sorts
 * only its own batch.
 */

import { type EntryIndex, type EntryTable, NIL } from '../entry-table.ts'
import { EntryList } from './entry-list.ts'

/** Returns the time at which an entry was written, on a clock that is common to all partitions. */
export type WrittenMs = (e: EntryIndex) => number

/** A batch of entries, together with the sorted array of lists in which the batch is kept. */
interface Batch {
  readonly list: EntryList
  readonly siblings: EntryList[]
}

export class InheritedEntries {
  readonly #table: EntryTable
  readonly #writtenMs: WrittenMs
  /** Both arrays are sorted so that the list with the oldest first entry comes last. */
  readonly #survivors: EntryList[] = []
  readonly #recent: EntryList[] = []
  /** Maps the first and the last entry of each list to its batch. */
  readonly #byEnd = new Map<EntryIndex, Batch>()

  constructor(table: EntryTable, writtenMs: WrittenMs) {
    this.#table = table
    this.#writtenMs = writtenMs
  }

  /** The oldest inherited entry, or NIL if there are no inherited entries. */
  get oldest(): EntryIndex {
    return this.older(this.oldestSurvivor, this.oldestRecent)
  }

  get oldestSurvivor(): EntryIndex {
    return firstOfLast(this.#survivors)
  }

  get oldestRecent(): EntryIndex {
    return firstOfLast(this.#recent)
  }

  /**
   * Returns the oldest inherited entry in the partitions that `isWanted` accepts, or NIL if there is no such entry. A
   * survivor is returned only if those partitions have no recent entry.
   */
  oldestOf(isWanted: (e: EntryIndex) => boolean): EntryIndex {
    const isWantedList = ({ first }: EntryList): boolean => isWanted(first)
    return (this.#recent.findLast(isWantedList) ?? this.#survivors.findLast(isWantedList))?.first ?? NIL
  }

  /**
   * Adds a batch of inherited entries.
   * @param entries entries of a single partition, in write order
   * @param isRecent identifies the recent entries. By default, all entries count as survivors.
   */
  add(entries: readonly EntryIndex[], isRecent?: (e: EntryIndex) => boolean): void {
    const survivors = { list: new EntryList(this.#table), siblings: this.#survivors }
    const recent = { list: new EntryList(this.#table), siblings: this.#recent }
    for (const e of entries) (isRecent?.(e) === true ? recent : survivors).list.append(e)
    this.#register(survivors, true)
    this.#register(recent, true)
  }

  /**
   * Removes an entry from whichever list holds it.
   * @param others the list of the entries that were not inherited from a previous primary
   */
  remove(e: EntryIndex, others: EntryList): void {
    const isEnd = this.#byEnd.size > 0 && (this.#table.previous(e) === NIL || this.#table.next(e) === NIL)
    const batch = isEnd ? this.#byEnd.get(e) : undefined
    if (batch === undefined) {
      // The entry is either in `others` or in the middle of a batch. `others.remove` handles both cases, because
      // removing a middle entry only relinks its two neighbours.
      others.remove(e)
      return
    }
    const { list, siblings } = batch
    const wasFirst = list.first === e
    list.remove(e)
    this.#byEnd.delete(e)
    if (wasFirst) siblings.splice(siblings.lastIndexOf(list), 1)
    this.#register(batch, wasFirst)
  }

  /** Returns whether `a` was written before `b`. Ties are broken by entry number. */
  isOlder(a: EntryIndex, b: EntryIndex): boolean {
    return (this.#writtenMs(a) - this.#writtenMs(b) || a - b) < 0
  }

  /** Returns the entry that was written first. Either entry may be NIL. */
  older(a: EntryIndex, b: EntryIndex): EntryIndex {
    return a !== NIL && (b === NIL || this.isOlder(a, b)) ? a : b
  }

  *[Symbol.iterator](): Generator<EntryIndex> {
    for (const list of [...this.#recent, ...this.#survivors]) yield* list
  }

  /** Records the ends of the batch, unless it is empty. With `needsPlace`, also sorts the batch into its array. */
  #register(batch: Batch, needsPlace: boolean): void {
    const { list, siblings } = batch
    if (list.first === NIL) return
    this.#byEnd.set(list.first, batch).set(list.last, batch)
    if (!needsPlace) return
    let [low, high] = [0, siblings.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.isOlder(list.first, (siblings[middle] as EntryList).first)) low = middle + 1
      else high = middle
    }
    siblings.splice(low, 0, list)
  }
}

function firstOfLast(lists: readonly EntryList[]): EntryIndex {
  return lists.length === 0 ? NIL : (lists.at(-1) as EntryList).first
}
