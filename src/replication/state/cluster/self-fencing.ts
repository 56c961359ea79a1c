/**
 * Whether this node has lacked contact with the voters for so long that others may have continued without it.
 *
 * - After `afterMs` it answers only reads that accept stale values.
 * - After a second, a primary without a lease may have been replaced because it was silent. Then it refuses what no quorum
 *   confirms: default reads, and writes of the durability `one` (R65).
 *
 * Each operation checks this, and reading the clock costs as much as a lookup. So the clock is read once for the requests
 * that arrive together (`look`): after a pause, they may be read before timers run. A timer does the same when the last
 * known contact becomes too old, and every CHECK_MS while it is.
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
/** Voters are contacted twice in this time. */
const DOUBTED_AFTER_MS = 1000

export class SelfFencing {
  readonly #ports: SelfFencingPorts
  readonly #afterMs: number
  readonly #doubtedAfterMs: number
  /** As the port last gave it. */
  #contactMs = Number.NEGATIVE_INFINITY
  #isIsolated = false
  #isDoubtful = false
  #timer: Timer

  /**
   * @param afterMs longest permitted age of the contact
   * @param doubtedAfterMs the same for a primary without a lease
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

  /** Whether another node may have replaced this one as primary. A primary alone in its set is never replaced so soon. */
  mayBeReplaced(replica: Replica): boolean {
    return this.#isDoubtful && replica.quorum > 1 && !this.#ports.hasLease(replica)
  }

  /** Reads the clock. To be called for each frame of requests. @returns age of a recent contact, or else of the last */
  look(nowMs: number = this.#ports.clock.monotonicMs()): number {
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
    const silentMs = this.look()
    this.#timer = this.#checkIn(this.#isIsolated ? CHECK_MS : this.#afterMs - silentMs + 1)
  }

  #checkIn(delayMs: number): Timer {
    const { scheduler } = this.#ports
    return scheduler.after(Math.min(delayMs, alignedMs(scheduler, delayMs)), () => this.#check())
  }
}
