/** Appends the queueing and running times to the result of a traced operation. The client makes a span of them. */

import type { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { writeTimes } from '../wire/results.ts'

/** The most operations that are traced at once. Further operations are answered without times. */
const UNANSWERED_CALLS_MAX = 4096

export class TracedCalls {
  readonly #clock: Clock
  readonly #results: ByteWriter
  /** The traced operations without a result yet, by request id. */
  readonly #unansweredCalls = new Map<number, { readonly arrivedMs: number; readonly begunMs: number }>()

  constructor(clock: Clock, results: ByteWriter) {
    this.#clock = clock
    this.#results = results
  }

  begin(requestId: number, arrivedMs: number): void {
    if (this.#unansweredCalls.size < UNANSWERED_CALLS_MAX)
      this.#unansweredCalls.set(requestId, { arrivedMs, begunMs: this.#clock.monotonicMs() })
  }

  /** Writes the times of an operation. Call it directly after writing the operation's result. */
  appendTimes(requestId: number): void {
    const call = this.#unansweredCalls.size === 0 ? undefined : this.#unansweredCalls.get(requestId)
    if (call === undefined) return
    this.#unansweredCalls.delete(requestId)
    const { arrivedMs, begunMs } = call
    writeTimes(this.#results, requestId, begunMs - arrivedMs, this.#clock.monotonicMs() - begunMs)
  }
}
