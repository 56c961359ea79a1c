/**
 * A follower sets its clock of a partition by the time in each write of the primary. A write that arrives a minute
 * late, after a network fault or a pause of this process, would set that clock back by a minute. If the follower then
 * became primary, all entries would expire a minute late. So this class estimates the delay of a primary's log frames,
 * and adds it to their times.
 *
 * Each frame has the sender's time. The fastest frame so far gives the offset between the two clocks, and the delay of
 * any other frame is measured against that offset. A single late frame looks the same as a sender whose clock stood
 * still. The following frames show the difference: delayed frames arrive in a burst, whereas a clock that has lost time
 * stays behind by a constant amount. In that case the corrected clocks are set back by that amount.
 */

import type { NodeIndex } from '../../topology/topology.ts'
import type { Replica } from '../state/replicas/replica.ts'

/** Shorter delays are ordinary latency, and are not corrected. */
const JITTER_MS = 50
/** A delay that stays constant for this time is treated as a change of the sender's clock. */
const STEADY_MS = 1000
/** Delays that differ by no more than this count as the same. */
const STEADY_SPREAD_MS = 250

export class FrameDelay {
  readonly #sender: NodeIndex
  /** The sender's time minus the monotonic time of this node, for a frame without delay. */
  #offsetMs: number = Number.NEGATIVE_INFINITY
  #lastSentMs = 0
  #delayMs = 0
  /** The delay that all frames have had since `#steadySinceMs`. */
  #steadyDelayMs = 0
  #steadySinceMs = 0
  /** The replicas whose clocks were corrected since the last punctual frame, with their corrected offsets. */
  readonly #correctedOffsets: Map<Replica, number> = new Map()

  constructor(sender: NodeIndex) {
    this.#sender = sender
  }

  /** Whether the latest frame was held up. */
  get isLate(): boolean {
    return this.#delayMs > 0
  }

  /** Updates the estimate for a frame that has arrived. Call it before the frame's records are applied. */
  recordArrival(sentMs: number, monotonicMs: number): void {
    const offsetMs = sentMs - monotonicMs
    // A step back in time is not a delay. It means that the sender took over a partition whose clock is further behind.
    if (sentMs < this.#lastSentMs - JITTER_MS) this.#offsetMs = offsetMs + this.#delayMs
    this.#lastSentMs = sentMs
    this.#offsetMs = Math.max(this.#offsetMs, offsetMs)
    this.#delayMs = this.#offsetMs - offsetMs
    if (this.#delayMs < JITTER_MS) {
      this.#endDelay()
    } else if (Math.abs(this.#delayMs - this.#steadyDelayMs) > STEADY_SPREAD_MS) {
      this.#steadyDelayMs = this.#delayMs
      this.#steadySinceMs = monotonicMs
    } else if (monotonicMs - this.#steadySinceMs >= STEADY_MS) {
      for (const [replica, correctedOffsetMs] of this.#correctedOffsets)
        if (replica.primary === this.#sender)
          replica.clock.follow(monotonicMs + correctedOffsetMs - this.#delayMs, monotonicMs)
      this.#offsetMs = offsetMs
      this.#endDelay()
    }
  }

  /** Sets the clock of a replica by the time of a write in the latest frame. */
  setClock(replica: Replica, timeMs: number, monotonicMs: number): void {
    replica.clock.follow(timeMs + this.#delayMs, monotonicMs)
    if (this.isLate) this.#correctedOffsets.set(replica, replica.clock.offsetMs)
  }

  #endDelay(): void {
    this.#delayMs = 0
    this.#steadyDelayMs = Number.NEGATIVE_INFINITY
    if (this.#correctedOffsets.size > 0) this.#correctedOffsets.clear()
  }
}
