/**
 * Limits work to a rate. Each unit (a byte, an entry) uses up a share of time, and the next step has to wait while more
 * time is used than has passed. A step itself is never delayed, so callers limit its size. Times are monotonic.
 */
export class Throttle {
  readonly #perSecond: number
  readonly #creditMs: number
  /** The time up to which the rate is used. */
  #usedUntilMs: number | undefined

  /**
   * @param perSecond 0: no limit
   * @param creditMs how much unused time later steps may make up for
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

  /** How long the next step has to wait; 0: it may start. */
  waitMs(nowMs: number): number {
    return Math.max(0, (this.#usedUntilMs ?? nowMs) - nowMs)
  }
}
