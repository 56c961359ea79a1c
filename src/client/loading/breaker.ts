/**
 * A circuit breaker that protects a database that is down. After several consecutive failed loads it opens, and no
 * loader is called for a while. Then one trial load runs, and its success closes the breaker.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'

export interface BreakerSettings {
  /** The number of consecutive failed loads that opens the breaker. */
  readonly failures: number
  readonly retryAfterMs: number
}

export class Breaker {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #settings: BreakerSettings | undefined
  #consecutiveFailures = 0
  #openUntilMs = 0
  /** The error of the last load while the breaker is open. Refused loads report it as their cause. */
  #lastError: unknown

  /** @param settings undefined for a breaker that never opens */
  constructor(clock: Pick<Clock, 'monotonicMs'>, settings: BreakerSettings | undefined) {
    this.#clock = clock
    this.#settings = settings
  }

  /** Must be called before each load. @throws CacheError UNAVAILABLE while the breaker is open */
  admit(): void {
    const { failures, retryAfterMs } = this.#settings ?? {
      failures: Number.POSITIVE_INFINITY,
      retryAfterMs: 0,
    }
    if (this.#consecutiveFailures < failures) return
    const nowMs = this.#clock.monotonicMs()
    if (nowMs < this.#openUntilMs)
      throw new CacheError(
        'UNAVAILABLE',
        `the last ${this.#consecutiveFailures} loads failed, so loaders are not called for ${Math.ceil(this.#openUntilMs - nowMs)} ms (circuitBreaker)`,
        { cause: this.#lastError },
      )
    // This load is the trial. Other loads are refused for another period, unless it succeeds.
    this.#openUntilMs = nowMs + retryAfterMs
  }

  recordSuccess(): void {
    this.#consecutiveFailures = 0
    this.#lastError = undefined
  }

  recordFailure(error: unknown): void {
    this.#consecutiveFailures++
    if (this.#settings === undefined || this.#consecutiveFailures < this.#settings.failures) return
    this.#lastError = error
    this.#openUntilMs = this.#clock.monotonicMs() + this.#settings.retryAfterMs
  }
}
