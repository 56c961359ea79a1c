/**
 * Tracks a region's inherited entries: entries that already existed when this node became primary of their partition,
 * and that have not been used since. Their last read times are unknown, so they are ordered by write time.
 *
 * A partition's entries arrive in batches, and each batch becomes one list in write order. The lists are kept sorted by
 * their first entries, which merges the lists lazily as entries are evicted. Each step of a takeover therefore sorts
 * only its own batch.
 */

import { type EntryIndex, type EntryTable, NIL } from '../entry-table.ts'
import { EntryList } from './entry-list.ts'

/** Returns the time at which an entry was written, on a clock that is common to all partitions. */
export type WrittenMs = (e: EntryIndex) => number

export class InheritedEntries {
  readonly #table: EntryTable
  readonly #writtenMs: WrittenMs
  /** The lists, sorted so that the list with the oldest first entry comes last. */
  readonly #lists: EntryList[] = []
  /** Maps the first and the last entry of each list to that list. */
  readonly #byEnd = new Map<EntryIndex, EntryList>()

  constructor(table: EntryTable, writtenMs: WrittenMs) {
    this.#table = table
    this.#writtenMs = writtenMs
  }

  /** The oldest inherited entry, or NIL if there are no inherited entries. */
  get oldest(): EntryIndex {
    return this.#lists.length === 0 ? NIL : (this.#lists.at(-1) as EntryList).first
  }

  /** Returns the oldest inherited entry in the partitions that `isWanted` accepts, or NIL if there is no such entry. */
  oldestOf(isWanted: (e: EntryIndex) => boolean): EntryIndex {
    return this.#lists.findLast(({ first }) => isWanted(first))?.first ?? NIL
  }

  /**
   * Adds a batch of inherited entries as a new list.
   * @param entries one or more entries of a single partition, in write order
   */
  add(entries: readonly EntryIndex[]): void {
    const list = new EntryList(this.#table)
    for (const e of entries) list.append(e)
    this.#byEnd.set(list.first, list).set(list.last, list)
    this.#insert(list)
  }

  /**
   * Removes an entry from whichever list holds it.
   * @param others the list of the entries that were not inherited from a previous primary
   */
  remove(e: EntryIndex, others: EntryList): void {
    const isEnd = this.#lists.length > 0 && (this.#table.previous(e) === NIL || this.#table.next(e) === NIL)
    const list = isEnd ? this.#byEnd.get(e) : undefined
    if (list === undefined) {
      // The entry is either in `others` or in the middle of one of `#lists`. `others.remove` handles both cases,
      // because removing a middle entry only relinks its two neighbours.
      others.remove(e)
      return
    }
    const wasFirst = list.first === e
    list.remove(e)
    this.#byEnd.delete(e)
    if (wasFirst) this.#lists.splice(this.#lists.lastIndexOf(list), 1)
    if (list.first === NIL) return
    this.#byEnd.set(list.first, list).set(list.last, list)
    if (wasFirst) this.#insert(list)
  }

  /** Returns whether `a` was written before `b`. Ties are broken by entry number. */
  isOlder(a: EntryIndex, b: EntryIndex): boolean {
    return (this.#writtenMs(a) - this.#writtenMs(b) || a - b) < 0
  }

  *[Symbol.iterator](): Generator<EntryIndex> {
    for (const list of [...this.#lists]) yield* list
  }

  #insert(list: EntryList): void {
    let [low, high] = [0, this.#lists.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.isOlder(list.first, (this.#lists[middle] as EntryList).first)) low = middle + 1
      else high = middle
    }
    this.#lists.splice(low, 0, list)
  }
}
