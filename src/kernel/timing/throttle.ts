/**
 * Limits the rate of work. Each unit of work (a byte or an entry) is charged a fixed amount of time, and the next step
 * must wait while the charged time exceeds the elapsed time. A running step is never slowed, so callers must limit the
 * size of their steps. All times are monotonic.
 */
export class Throttle {
  readonly #perSecond: number
  readonly #creditMs: number
  /** The earliest time at which more work may start without exceeding the rate. */
  #usedUntilMs: number | undefined

  /**
   * @param perSecond the allowed units per second, or 0 for no limit
   * @param creditMs the maximum idle time that later steps may use for a burst
   */
  constructor(perSecond: number, creditMs = 0) {
    this.#perSecond = perSecond
    this.#creditMs = creditMs
  }

  spend(units: number, nowMs: number): void {
    if (this.#perSecond <= 0) return
    const fromMs = Math.max(this.#usedUntilMs ?? nowMs, nowMs - this.#creditMs)
    this.#usedUntilMs = fromMs + (1000 * units) / this.#perSecond
  }

  /** Returns how long the next step must wait, or 0 if it may start now. */
  waitMs(nowMs: number): number {
    return Math.max(0, (this.#usedUntilMs ?? nowMs) - nowMs)
  }
}
