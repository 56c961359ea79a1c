/**
 * A retried write must take effect only once. So each write gets an operation id, made of a session and a counter, and
 * nodes remember the outcome for each id (as in RIFL, Lee et al., SOSP 2015).
 *
 * `OperationIds` allocates the counters of one session, and tracks the watermark below which every write has finished.
 * Nodes discard the outcomes below the watermark. The bookkeeping takes constant time per write.
 *
 * A client has one session for each node. With one session for all nodes, a slow write to one node would hold back the
 * watermark for all others. Each node would also see counters with gaps, and could not keep the outcomes in a ring.
 */

import { CacheError } from '../../kernel/errors.ts'

/** The most writes that may lie between the oldest unfinished write and the newest write. */
const COUNTER_SPAN_MAX = 1 << 22

/** The id of one operation. The first attempt takes it from the link to its node, and every retry sends it again. */
export class OperationId {
  readonly session: string
  readonly counter: number
  readonly #ids: OperationIds

  constructor(ids: OperationIds) {
    this.session = ids.session
    this.counter = ids.next()
    this.#ids = ids
  }

  /** Returns the session to send on a link with these ids, or undefined if the node knows it as the link's own. */
  sessionFor(linkIds: OperationIds): string | undefined {
    return linkIds === this.#ids ? undefined : this.session
  }

  /** Marks the operation as one that will never be sent again. */
  finish(): void {
    this.#ids.finish(this.counter)
  }
}

export class OperationIds {
  /** 64 random bits as 16 hex digits. */
  readonly session: string
  #nextCounter = 1
  #firstIncomplete = 1
  /** A ring over [firstIncomplete, next): 1 where the write has finished. Its length is a power of two. */
  #finishedFlags: Uint8Array = new Uint8Array(1024)

  constructor(session: string) {
    this.session = session
  }

  /** The watermark: the smallest counter whose write has not finished. */
  get firstIncomplete(): number {
    return this.#firstIncomplete
  }

  /** Allocates the counter of a new write. Each must be passed to `finish` once, whatever the outcome. */
  next(): number {
    if (this.#nextCounter - this.#firstIncomplete === this.#finishedFlags.length) this.#grow()
    const counter = this.#nextCounter++
    this.#finishedFlags[counter & (this.#finishedFlags.length - 1)] = 0
    return counter
  }

  /** Marks a write that will never be sent again. */
  finish(counter: number): void {
    if (counter < this.#firstIncomplete || counter >= this.#nextCounter) return
    const finished = this.#finishedFlags
    const mask = finished.length - 1
    finished[counter & mask] = 1
    while (this.#firstIncomplete < this.#nextCounter && finished[this.#firstIncomplete & mask] === 1)
      this.#firstIncomplete++
  }

  #grow(): void {
    const oldFlags = this.#finishedFlags
    if (oldFlags.length === COUNTER_SPAN_MAX) {
      throw new CacheError(
        'OVERLOADED',
        'one write has been pending while millions followed it; wait for it to end',
      )
    }
    this.#finishedFlags = new Uint8Array(oldFlags.length * 2)
    for (let counter = this.#firstIncomplete; counter < this.#nextCounter; counter++) {
      this.#finishedFlags[counter & (this.#finishedFlags.length - 1)] = oldFlags[
        counter & (oldFlags.length - 1)
      ] as number
    }
  }
}
