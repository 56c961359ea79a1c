/**
 * An adaptive timeout for work that a slow machine might never finish within a fixed limit
 * (docs/internals/time-limits.md). The timeout doubles after each attempt that timed out, and a success lowers it to
 * twice that attempt's duration. connect-limit.ts uses the same rule, but this class supports overlapping attempts and
 * tracks no addresses.
 */

import { type Backoff, backoffMs } from './backoff.ts'

export class GrowingLimit {
  readonly #bounds: Backoff
  #ms: number

  constructor(bounds: Backoff) {
    this.#bounds = bounds
    this.#ms = bounds.firstMs
  }

  get ms(): number {
    return this.#ms
  }

  /**
   * Doubles the limit after an attempt has timed out.
   * @param limitMs the limit with which the attempt started. If several attempts started with the same limit, their
   * timeouts double the limit only once.
   */
  timedOut(limitMs: number = this.#ms): void {
    this.#ms = Math.max(this.#ms, backoffMs({ ...this.#bounds, firstMs: limitMs }, 1))
  }

  succeeded(tookMs: number): void {
    this.#ms = Math.min(this.#ms, Math.max(this.#bounds.firstMs, Math.ceil(2 * tookMs)))
  }

  reset(): void {
    this.#ms = this.#bounds.firstMs
  }
}
