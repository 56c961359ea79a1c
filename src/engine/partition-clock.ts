/**
 * The clock by which the entries of one partition expire. A time to live is a duration, so the clock advances with
 * monotonic time, whatever happens to wall clocks. Each replica stores the clock as an offset from its node's monotonic
 * clock, so reading the time costs one addition.
 *
 * Invariants:
 * - The clock starts at the wall-clock time of the partition's first primary. No wall clock affects it afterwards.
 * - While a node is primary, its offset is constant, so the time advances exactly with that node's monotonic clock.
 * - A follower sets its clock from each log record. A write contains the time at which it was ordered, and any other
 *   record contains a time that the primary's clock has reached. Between records the clock advances by itself. The
 *   error of a time to live is therefore at most the drift between two monotonic clocks over its duration, plus the
 *   latency of the link. `FrameDelay` corrects the time of a record that was delayed for longer.
 * - The time in a record may be earlier than the follower's current time. A follower that receives only such records
 *   moves its clock back towards them at a rate of at most `DRIFT`, the maximum drift between clocks.
 */

/** The maximum rate at which two nodes' clocks drift apart, which is twice the error of a machine's oscillator. */
const DRIFT = 1 / 1000

export class PartitionClock {
  #offsetMs = 0
  /**
   * The monotonic time at which the partition's clock was last known to be correct. The value is NaN while the clock is
   * only an estimate that the primary has not confirmed.
   */
  #confirmedAtMs: number = Number.NaN

  /** The partition's time minus this node's monotonic time. */
  get offsetMs(): number {
    return this.#offsetMs
  }

  /**
   * Returns the partition's time in milliseconds since the Unix epoch, based on the wall clock with which the partition
   * started. The result may be fractional.
   */
  nowMs(monotonicMs: number): number {
    return monotonicMs + this.#offsetMs
  }

  /** The latest time that the clock is known to have reached, or 0 if the clock is only an estimate. */
  get reachedMs(): number {
    return Number.isNaN(this.#confirmedAtMs) ? 0 : this.#confirmedAtMs + this.#offsetMs
  }

  /** Sets the clock to an estimated time, which a time from the primary will override. */
  guess(timeMs: number, monotonicMs: number): void {
    this.#offsetMs = timeMs - monotonicMs
    this.#confirmedAtMs = Number.NaN
  }

  /** Marks the clock's current time as correct, because this node is the primary. */
  lead(monotonicMs: number): void {
    this.#confirmedAtMs = monotonicMs
  }

  /** Sets the clock to the exact time that the primary has reported. */
  follow(timeMs: number, monotonicMs: number): void {
    this.#offsetMs = timeMs - monotonicMs
    this.#confirmedAtMs = monotonicMs
  }

  /** Adjusts the clock to a report that the primary's time is at least `timeMs`. */
  observeTime(timeMs: number, monotonicMs: number): void {
    const offsetMs = timeMs - monotonicMs
    const driftMs = (monotonicMs - this.#confirmedAtMs) * DRIFT
    this.#offsetMs = Number.isNaN(driftMs) ? offsetMs : Math.max(offsetMs, this.#offsetMs - driftMs)
    this.#confirmedAtMs = monotonicMs
  }

  /**
   * Advances the clock to at least `timeMs` while this node takes over as primary. `timeMs` is the time that the other
   * replicas report, or 0 if they do not know the time.
   */
  reach(timeMs: number, monotonicMs: number): void {
    if (timeMs === 0) return
    const offsetMs = timeMs - monotonicMs
    this.#offsetMs = Number.isNaN(this.#confirmedAtMs) ? offsetMs : Math.max(this.#offsetMs, offsetMs)
    this.#confirmedAtMs = monotonicMs
  }
}
