/**
 * Tracks a region's inherited entries: entries that already existed when this node became primary of their partition,
 * and that have not been used since. They are ordered by the time of their last use (use-times.ts), or of their
 * write if the policy ignores reads.
 *
 * A partition's entries arrive in batches, and each batch becomes one sorted list. The lists are kept sorted by
 * their first entries, which merges the lists lazily as entries are evicted. Each step of a takeover therefore sorts
 * only its own batch.
 */

import { type EntryIndex, type EntryTable, NIL } from '../entry-table.ts'
import { EntryList } from './entry-list.ts'

/** Returns a time of an entry on the monotonic clock, which is common to all partitions. */
export type TimeOf = (e: EntryIndex) => number

export class InheritedEntries {
  readonly #table: EntryTable
  readonly #timeOf: TimeOf
  readonly #roundingMs: (e: EntryIndex) => number
  /** The list with the oldest first entry comes last. */
  readonly #lists: EntryList[] = []
  /** The same for the entries that a policy wants to evict first, because nobody is known to have used them. */
  readonly #unusedLists: EntryList[] = []
  /** Maps the first and the last entry of each list to that list. */
  readonly #byEnd = new Map<EntryIndex, EntryList>()

  constructor(table: EntryTable, timeOf: TimeOf, roundingMs: (e: EntryIndex) => number) {
    this.#roundingMs = roundingMs
    this.#table = table
    this.#timeOf = timeOf
  }

  /** The oldest inherited entry, or NIL if there are no inherited entries. */
  get oldest(): EntryIndex {
    const first = this.#lists.at(-1)?.first ?? NIL
    return this.#unusedLists.length === 0 ? first : this.older(first, this.oldestUnused)
  }

  get oldestUnused(): EntryIndex {
    return this.#unusedLists.at(-1)?.first ?? NIL
  }

  /** Returns the oldest inherited entry in the partitions that `isWanted` accepts, or NIL if there is no such entry. */
  oldestOf(isWanted: (e: EntryIndex) => boolean): EntryIndex {
    const find = (lists: EntryList[]): EntryIndex =>
      lists.findLast(({ first }) => isWanted(first))?.first ?? NIL
    return this.#unusedLists.length === 0
      ? find(this.#lists)
      : this.older(find(this.#lists), find(this.#unusedLists))
  }

  /** @param entries a batch of entries of a single partition, the oldest first */
  add(entries: readonly EntryIndex[], areUnused = false): void {
    const list = new EntryList(this.#table)
    for (const e of entries) list.append(e)
    this.#register(list, areUnused ? this.#unusedLists : this.#lists)
  }

  /**
   * Removes an entry from whichever list holds it.
   * @param others the list of the entries that were not inherited from a previous primary
   */
  remove(e: EntryIndex, others: EntryList): void {
    const isEnd = this.#byEnd.size > 0 && (this.#table.previous(e) === NIL || this.#table.next(e) === NIL)
    const list = isEnd ? this.#byEnd.get(e) : undefined
    if (list === undefined) {
      // The entry is either in `others` or in the middle of a batch. `others.remove` handles both cases, because
      // removing a middle entry only relinks its two neighbours.
      others.remove(e)
      return
    }
    const wasFirst = list.first === e
    list.remove(e)
    this.#byEnd.delete(e)
    const lists = !wasFirst
      ? undefined
      : this.#unusedLists.lastIndexOf(list) < 0
        ? this.#lists
        : this.#unusedLists
    lists?.splice(lists.lastIndexOf(list), 1)
    this.#register(list, lists)
  }

  /** Returns whether `a` is older than `b`. Ties are broken by entry number. */
  isOlder(a: EntryIndex, b: EntryIndex): boolean {
    return (this.#timeOf(a) - this.#timeOf(b) || a - b) < 0
  }

  /** Returns whether the entry would be older than all inherited ones if its time were rounded down. */
  mayPrecede(e: EntryIndex): boolean {
    const { oldest } = this
    return oldest === NIL || this.#timeOf(e) - this.#roundingMs(e) < this.#timeOf(oldest)
  }

  /** Returns the older entry. Either entry may be NIL. */
  older(a: EntryIndex, b: EntryIndex): EntryIndex {
    return a !== NIL && (b === NIL || this.isOlder(a, b)) ? a : b
  }

  *[Symbol.iterator](): Generator<EntryIndex> {
    for (const list of [...this.#unusedLists, ...this.#lists]) yield* list
  }

  /** Records the ends of the list, unless it is empty. It also sorts the list into `lists`, if they are given. */
  #register(list: EntryList, lists: EntryList[] | undefined): void {
    if (list.first === NIL) return
    this.#byEnd.set(list.first, list).set(list.last, list)
    if (lists === undefined) return
    let [low, high] = [0, lists.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.isOlder(list.first, (lists[middle] as EntryList).first)) low = middle + 1
      else high = middle
    }
    lists.splice(low, 0, list)
  }
}
