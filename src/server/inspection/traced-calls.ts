/** Follows the result of an operation that asks for it with its times, of which the client makes a span. */

import type { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { writeTimes } from '../../wire/results.ts'

/** Further operations get no times. */
const OPEN_MAX = 4096

export class TracedCalls {
  readonly #clock: Clock
  readonly #results: ByteWriter
  /** Those without a result yet, by request id. */
  readonly #open = new Map<number, { readonly arrivedMs: number; readonly begunMs: number }>()

  constructor(clock: Clock, results: ByteWriter) {
    this.#clock = clock
    this.#results = results
  }

  begin(requestId: number, arrivedMs: number): void {
    if (this.#open.size < OPEN_MAX)
      this.#open.set(requestId, { arrivedMs, begunMs: this.#clock.monotonicMs() })
  }

  /** The result of an operation was just written. */
  answered(requestId: number): void {
    const call = this.#open.size === 0 ? undefined : this.#open.get(requestId)
    if (call === undefined) return
    this.#open.delete(requestId)
    const { arrivedMs, begunMs } = call
    writeTimes(this.#results, requestId, begunMs - arrivedMs, this.#clock.monotonicMs() - begunMs)
  }
}
