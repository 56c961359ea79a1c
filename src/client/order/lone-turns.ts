/**
 * The operations that nothing stands in the way of: a write that is alone with its key, or reads without a write. Most are
 * such, and need no line. They only have to be found when another operation comes for their key.
 */

import { SLOTS } from '../../kernel/key-table.ts'

/** Reads in one slot. It bounds the search for those of a key. */
const READS_MAX = 64

export interface Lone<T> {
  readonly access: string
  /** With its prefix. */
  readonly key: string
  /** The `slotOf` its key. */
  readonly keySlot: number
  /** The neighbours among the reads of its slot. */
  older: T | undefined
  newer: T | undefined
}

export class LoneTurns<T extends Lone<T>> {
  readonly #writes = new Array<T | undefined>(SLOTS).fill(undefined)
  readonly #newestReads = new Array<T | undefined>(SLOTS).fill(undefined)
  readonly #readCounts = new Uint8Array(SLOTS)

  /** @returns false if it needs a line */
  add(turn: T): boolean {
    const slot = turn.keySlot
    const write = this.#writes[slot]
    const newest = this.#newestReads[slot]
    if (turn.access === 'write') {
      if (write !== undefined || newest !== undefined) return false
      this.#writes[slot] = turn
      return true
    }
    const count = this.#readCounts[slot] ?? 0
    if (write !== undefined || count === READS_MAX) return false
    this.#readCounts[slot] = count + 1
    this.#newestReads[slot] = turn
    turn.older = newest
    if (newest !== undefined) newest.newer = turn
    return true
  }

  remove(turn: T): void {
    const { keySlot: slot, older, newer } = turn
    if (turn.access === 'write') {
      this.#writes[slot] = undefined
      return
    }
    this.#readCounts[slot] = (this.#readCounts[slot] ?? 0) - 1
    if (older !== undefined) older.newer = newer
    if (newer === undefined) this.#newestReads[slot] = older
    else newer.older = older
    turn.older = turn.newer = undefined
  }

  /** Removes those of a key. @returns them, the oldest first */
  take(key: string, slot: number): T[] {
    const taken: T[] = []
    const first = this.#writes[slot] ?? this.#newestReads[slot]
    for (let turn = first; turn !== undefined; turn = turn.older) if (turn.key === key) taken.push(turn)
    for (const turn of taken) this.remove(turn)
    return taken.reverse()
  }
}
