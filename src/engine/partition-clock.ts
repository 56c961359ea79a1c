/**
 * The clock by which the entries of one partition expire. A time to live is a duration, so the clock advances with
 * monotonic time, whatever happens to wall clocks. Each replica stores it as an offset from the monotonic clock of its
 * node. Reading it is one addition.
 *
 * Invariants:
 * - It starts with the wall-clock time of the partition's first primary. No wall clock changes it afterwards.
 * - While a node is primary its offset is constant: the time advances exactly with that node's monotonic clock.
 * - A follower sets it with each log record. A write contains the time at which it was ordered, any other record a time
 *   that the primary's clock has reached. Between records it advances by itself. So a time to live is wrong by at most
 *   the drift between two monotonic clocks over its duration, plus the latency of the link. `FrameDelay` corrects the
 *   time of a record that was held up for longer.
 * - The time in a record may be earlier than the present one. A follower that receives only such records moves back
 *   towards them by at most `DRIFT`, which is as much as clocks may drift.
 */

/** Twice the error of a machine's oscillator. */
const DRIFT = 1 / 1000

export class PartitionClock {
  #offsetMs = 0
  /** Monotonic time at which it was last correct. NaN: it is an estimate, until the primary sends a time. */
  #leaseMs: number = Number.NaN

  /** Its time minus the monotonic time of this node. */
  get offsetMs(): number {
    return this.#offsetMs
  }

  /** Milliseconds since the Unix epoch, by the wall clock with which the partition started. May be fractional. */
  nowMs(monotonicMs: number): number {
    return monotonicMs + this.#offsetMs
  }

  /** The latest time that it is known to have reached; 0 if there is none. */
  get reachedMs(): number {
    return Number.isNaN(this.#leaseMs) ? 0 : this.#leaseMs + this.#offsetMs
  }

  /** Sets the time as an estimate. */
  guess(timeMs: number, monotonicMs: number): void {
    this.#offsetMs = timeMs - monotonicMs
    this.#leaseMs = Number.NaN
  }

  /** The time is correct, since this node is primary. */
  lead(monotonicMs: number): void {
    this.#leaseMs = monotonicMs
  }

  /** The primary reported that it is `timeMs`. */
  follow(timeMs: number, monotonicMs: number): void {
    this.#offsetMs = timeMs - monotonicMs
    this.#leaseMs = monotonicMs
  }

  /** The primary reported that it is `timeMs` or later. */
  observeTime(timeMs: number, monotonicMs: number): void {
    const offsetMs = timeMs - monotonicMs
    const driftMs = (monotonicMs - this.#leaseMs) * DRIFT
    this.#offsetMs = Number.isNaN(driftMs) ? offsetMs : Math.max(offsetMs, this.#offsetMs - driftMs)
    this.#leaseMs = monotonicMs
  }

  /** The nodes from which this one takes over reported that it is `timeMs` or later. 0: they do not know. */
  reach(timeMs: number, monotonicMs: number): void {
    if (timeMs === 0) return
    const offsetMs = timeMs - monotonicMs
    this.#offsetMs = Number.isNaN(this.#leaseMs) ? offsetMs : Math.max(this.#offsetMs, offsetMs)
    this.#leaseMs = monotonicMs
  }
}
