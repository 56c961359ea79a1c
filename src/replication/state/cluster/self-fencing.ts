/**
 * Makes a node refuse calls when it has had no contact with the voters for so long that it may have been replaced.
 *
 * - After `afterMs` the node is *isolated*, and answers only reads that accept stale values.
 * - After a second, a primary without a lease may have been replaced because it was silent. Then it refuses what no
 *   quorum confirms: default reads, and writes of the durability `one` (R65).
 *
 * Each operation checks this state, and reading the clock costs as much as a lookup. So `refresh` updates the state once
 * for all requests that arrive together. A timer alone would not do, because after a stall requests may be read before
 * timers run. The timer fires when the last contact becomes too old, and every CHECK_MS after that.
 */

import type { Clock } from '../../../kernel/clock.ts'
import { alignedMs, type Scheduler, type Timer } from '../../../kernel/scheduler.ts'
import type { Replica } from '../replicas/replica.ts'

export interface SelfFencingPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Monotonic time of the last proof of contact with a majority of the voters. */
  voterContactMs(): number
  /** Whether no other node can be primary of the partition now. */
  hasLease(replica: Replica): boolean
}

/** Interval of checks while the node lacks contact. */
const CHECK_MS = 50
/** After this time without contact, a primary without a lease may have been replaced. It spans two regular contacts. */
const DOUBTED_AFTER_MS = 1000

export class SelfFencing {
  readonly #ports: SelfFencingPorts
  readonly #afterMs: number
  readonly #doubtedAfterMs: number
  /** The last result of `voterContactMs`. */
  #contactMs = Number.NEGATIVE_INFINITY
  #isIsolated = false
  #isDoubtful = false
  #timer: Timer

  /**
   * @param afterMs the time without contact after which the node is isolated
   * @param doubtedAfterMs the time without contact after which a primary needs a lease to serve
   */
  constructor(ports: SelfFencingPorts, afterMs: number, doubtedAfterMs: number = DOUBTED_AFTER_MS) {
    this.#ports = ports
    this.#afterMs = afterMs
    this.#doubtedAfterMs = doubtedAfterMs
    this.#timer = this.#checkIn(CHECK_MS)
  }

  get isIsolated(): boolean {
    return this.#isIsolated
  }

  /**
   * Whether another node may have replaced this one as primary. A primary alone in its set is never replaced so soon.
   */
  mayBeReplaced(replica: Replica): boolean {
    return this.#isDoubtful && replica.quorum > 1 && !this.#ports.hasLease(replica)
  }

  /**
   * Updates the state from the clock. Call it for each frame of requests.
   * @returns the time since the last contact, which may be overestimated while it is within both limits
   */
  refresh(nowMs: number = this.#ports.clock.monotonicMs()): number {
    // The port may read the clock again, so it is asked only if a later contact would change something.
    if (nowMs - this.#contactMs > Math.min(this.#afterMs, this.#doubtedAfterMs))
      this.#contactMs = this.#ports.voterContactMs()
    const silentMs = nowMs - this.#contactMs
    this.#isIsolated = silentMs > this.#afterMs
    this.#isDoubtful = silentMs > this.#doubtedAfterMs
    return silentMs
  }

  close(): void {
    this.#timer.cancel()
  }

  #check(): void {
    this.#contactMs = this.#ports.voterContactMs()
    const silentMs = this.refresh()
    this.#timer = this.#checkIn(this.#isIsolated ? CHECK_MS : this.#afterMs - silentMs + 1)
  }

  #checkIn(delayMs: number): Timer {
    const { scheduler } = this.#ports
    return scheduler.after(Math.min(delayMs, alignedMs(scheduler, delayMs)), () => this.#check())
  }
}
