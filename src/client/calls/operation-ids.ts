/**
 * The operation ids of one session (as in RIFL, Lee et al., SOSP 2015): a counter per write, and a watermark below
 * which every write has finished. Nodes discard outcomes below the watermark, so it must rise steadily. Each write
 * takes constant time.
 */

import { CacheError } from '../../kernel/errors.ts'

/** The most writes that may lie between the oldest unfinished write and the newest write. */
const SPAN_MAX = 1 << 22

export class OperationIds {
  /** 64 random bits as 16 hex digits. */
  readonly session: string
  #next = 1
  #firstIncomplete = 1
  /** A ring over [firstIncomplete, next): 1 where the write has finished. Its length is a power of two. */
  #finished: Uint8Array = new Uint8Array(1024)

  constructor(session: string) {
    this.session = session
  }

  /** The watermark: the smallest counter whose write has not finished. */
  get firstIncomplete(): number {
    return this.#firstIncomplete
  }

  /** Allocates the counter of a new write. Each must be passed to `finish` once, whatever the outcome. */
  next(): number {
    if (this.#next - this.#firstIncomplete === this.#finished.length) this.#grow()
    const counter = this.#next++
    this.#finished[counter & (this.#finished.length - 1)] = 0
    return counter
  }

  /** Marks a write that will never be sent again. */
  finish(counter: number): void {
    if (counter < this.#firstIncomplete || counter >= this.#next) return
    const finished = this.#finished
    const mask = finished.length - 1
    finished[counter & mask] = 1
    while (this.#firstIncomplete < this.#next && finished[this.#firstIncomplete & mask] === 1)
      this.#firstIncomplete++
  }

  #grow(): void {
    const old = this.#finished
    if (old.length === SPAN_MAX) {
      throw new CacheError(
        'OVERLOADED',
        'one write has been pending while millions followed it; wait for it to end',
      )
    }
    this.#finished = new Uint8Array(old.length * 2)
    for (let counter = this.#firstIncomplete; counter < this.#next; counter++) {
      this.#finished[counter & (this.#finished.length - 1)] = old[counter & (old.length - 1)] as number
    }
  }
}
