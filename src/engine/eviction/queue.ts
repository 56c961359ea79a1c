/**
 * The queues of S3-FIFO and W-TinyLFU, which are linked lists of entries that track their own size.
 *
 * Entry numbers have 27 bits, so the link to the previous entry has five spare bits. These bits hold the id of the
 * entry's queue and a count of its uses. The two policies thus need no extra column in the entry table. The lists of
 * LRU and FIFO leave the bits at zero.
 */

import { ENTRY_BITS, type EntryIndex, type EntryTable, NIL } from '../entry-table.ts'
import type { PolicyParts, RegionFill } from './policy.ts'

/**
 * Identifies an entry's queue. `none` means that the entry is new, inherited from a previous primary, or in the list of
 * LRU or FIFO.
 */
export const QueueId = { none: 0, small: 1, main: 2, window: 3, probation: 4, protected: 5 } as const
export type QueueId = (typeof QueueId)[keyof typeof QueueId]

export const USES_MAX = 3

const LINK_MASK = 2 ** ENTRY_BITS - 1
const QUEUE_SHIFT = ENTRY_BITS + 2
/**
 * Once a region holds this fraction of its maximum number of entries, queue sizes are measured in entries instead of
 * bytes.
 */
const NEARLY_FULL_SHARE = 0.9

/**
 * Returns the id of the entry's queue. An entry that has left its queue keeps the id until the entry joins another
 * list.
 */
export function queueOf(table: EntryTable, e: EntryIndex): number {
  return table.previous(e) >>> QUEUE_SHIFT
}

export function usesOf(table: EntryTable, e: EntryIndex): number {
  return (table.previous(e) >>> ENTRY_BITS) & USES_MAX
}

export function mark(table: EntryTable, e: EntryIndex, queue: number, uses: number): void {
  table.setPrevious(e, (table.previous(e) & LINK_MASK) | (uses << ENTRY_BITS) | (queue << QUEUE_SHIFT))
}

/**
 * Returns whether queue sizes are measured in entries instead of bytes. Entries are used when the region is close to
 * its maximum number of entries.
 */
export function countsEntries({ budgetEntries, entries }: RegionFill): boolean {
  return budgetEntries > 0 && entries >= budgetEntries * NEARLY_FULL_SHARE
}

export class Queue {
  readonly id: QueueId
  first: EntryIndex = NIL
  entries = 0
  bytes = 0
  readonly #table: EntryTable
  readonly #bytesOf: (e: EntryIndex) => number
  #last: EntryIndex = NIL

  constructor(id: QueueId, { table, bytesOf }: PolicyParts) {
    this.id = id
    this.#table = table
    this.#bytesOf = bytesOf
  }

  append(e: EntryIndex, uses = 0): void {
    this.entries++
    this.bytes += this.#bytesOf(e)
    this.#link(e, uses)
  }

  remove(e: EntryIndex): void {
    this.entries--
    this.bytes -= this.#bytesOf(e)
    this.#unlink(e)
  }

  moveToEnd(e: EntryIndex, uses = 0): void {
    this.#unlink(e)
    this.#link(e, uses)
  }

  /** Iterates over the entries in order. The caller may remove the current entry during the iteration. */
  *[Symbol.iterator](): Generator<EntryIndex> {
    for (let e = this.first; e !== NIL;) {
      const next = this.#table.next(e)
      yield e
      e = next
    }
  }

  #link(e: EntryIndex, uses: number): void {
    const table = this.#table
    table.setPrevious(e, this.#last | (uses << ENTRY_BITS) | (this.id << QUEUE_SHIFT))
    table.setNext(e, NIL)
    if (this.#last === NIL) this.first = e
    else table.setNext(this.#last, e)
    this.#last = e
  }

  #unlink(e: EntryIndex): void {
    const table = this.#table
    const previous = table.previous(e) & LINK_MASK
    const next = table.next(e)
    if (previous === NIL) this.first = next
    else table.setNext(previous, next)
    if (next === NIL) this.#last = previous
    else table.setPrevious(next, (table.previous(next) & ~LINK_MASK) | previous)
  }
}
