/**
 * Spares a database that is down: after a number of failed loads in a row, loaders are not called for a while. Then one
 * of them tries, and its success lets all run again.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'

export interface BreakerSettings {
  /** Failed loads in a row. */
  readonly failures: number
  readonly retryAfterMs: number
}

export class Breaker {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #settings: BreakerSettings | undefined
  #failures = 0
  #openUntilMs = 0
  /** Kept only while it is open. */
  #lastError: unknown

  /** @param settings without them it never opens */
  constructor(clock: Pick<Clock, 'monotonicMs'>, settings: BreakerSettings | undefined) {
    this.#clock = clock
    this.#settings = settings
  }

  /** Call it before each load. @throws CacheError UNAVAILABLE while loaders are not called. */
  admit(): void {
    const { failures, retryAfterMs } = this.#settings ?? {
      failures: Number.POSITIVE_INFINITY,
      retryAfterMs: 0,
    }
    if (this.#failures < failures) return
    const nowMs = this.#clock.monotonicMs()
    if (nowMs < this.#openUntilMs)
      throw new CacheError(
        'UNAVAILABLE',
        `the last ${this.#failures} loads failed, so loaders are not called for ${Math.ceil(this.#openUntilMs - nowMs)} ms (circuitBreaker)`,
        { cause: this.#lastError },
      )
    // This load tries; the others wait for another period.
    this.#openUntilMs = nowMs + retryAfterMs
  }

  succeeded(): void {
    this.#failures = 0
    this.#lastError = undefined
  }

  failed(error: unknown): void {
    this.#failures++
    if (this.#settings === undefined || this.#failures < this.#settings.failures) return
    this.#lastError = error
    this.#openUntilMs = this.#clock.monotonicMs() + this.#settings.retryAfterMs
  }
}
