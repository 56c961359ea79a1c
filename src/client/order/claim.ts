/**
 * The keys that a call of several steps has not sent yet. Later calls on one of them wait until it has.
 *
 * The keys are indexed only once another call of the region asks for one, and in slices, so that a list of a million does
 * not hold the event loop. Until the index is complete, every key counts as claimed.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'

/** Keys that are indexed in one event-loop turn. */
const INDEXED_MAX = 16_384

/** The line of a key. */
interface Line {
  /** With its prefix. */
  readonly key: string
  /** Its operations may be free now. */
  wake(): void
}

export interface ClaimParts {
  readonly rank: number
  readonly isWrite: boolean
  readonly prefix: string
  /** All keys of the call, in its order. */
  readonly keys: Iterable<unknown>
  readonly scheduler: Scheduler
  ended(claim: Claim): void
}

export class Claim {
  readonly rank: number
  readonly isWrite: boolean
  readonly #parts: ClaimParts
  /** By key: its last position in the list. */
  readonly #positions = new Map<unknown, number>()
  readonly #waiting = new Set<Line>()
  #state: 'new' | 'indexing' | 'indexed' | 'ended' = 'new'
  #sent = 0

  constructor(parts: ClaimParts) {
    this.#parts = parts
    this.rank = parts.rank
    this.isWrite = parts.isWrite
  }

  /** Whether later calls on the key of the line have to wait. If so, the line is woken when that may have changed. */
  holds(line: Line): boolean {
    const { prefix, keys } = this.#parts
    if (!line.key.startsWith(prefix)) return false
    if (this.#state === 'new') this.#index(keys[Symbol.iterator](), 0)
    const position = this.#positions.get(line.key.slice(prefix.length)) ?? -1
    if (this.#state !== 'indexing' && position < this.#sent) return false
    this.#waiting.add(line)
    return true
  }

  /** So many keys from the start of the list are submitted by the end of this turn. */
  advance(sent: number): void {
    this.#sent = sent
    this.#wake()
  }

  end(): void {
    if (this.#state === 'ended') return
    this.#state = 'ended'
    this.#positions.clear()
    this.#parts.ended(this)
    this.#wake()
  }

  #index(keys: Iterator<unknown>, start: number): void {
    this.#state = 'indexing'
    for (let position = start; position < start + INDEXED_MAX; position++) {
      const { done, value } = keys.next()
      if (done === true) {
        this.#state = 'indexed'
        this.#wake()
        return
      }
      if (position >= this.#sent) this.#positions.set(value, position)
    }
    this.#parts.scheduler.nextTurn(() => {
      if (this.#state === 'indexing') this.#index(keys, start + INDEXED_MAX)
    })
  }

  #wake(): void {
    for (const line of this.#waiting) line.wake()
    this.#waiting.clear()
  }
}
