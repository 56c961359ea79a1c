/**
 * The voters (the nodes that decide the topology) replace a node that they cannot reach, and that node may never be
 * notified. So a node refuses calls by itself once it has had no contact with the voters for too long.
 *
 * - After `isolatedAfterMs` the node is *isolated*, and answers only reads that accept stale values.
 * - After a second, a primary without a lease may have been replaced because it was silent. Then it refuses writes of
 *   the durability `one`, which no quorum confirms, and default reads, which would wait in vain (R65).
 *
 * Each operation checks this state, and reading the clock costs as much as a lookup. So `refresh` runs only once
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
/** After this time without contact, a primary serves only with a lease. Two regular contacts fit into this time. */
const LEASE_NEEDED_AFTER_MS = 1000

export class SelfFencing {
  readonly #ports: SelfFencingPorts
  readonly #isolatedAfterMs: number
  readonly #leaseNeededAfterMs: number
  /** The last result of `voterContactMs`. */
  #contactMs = Number.NEGATIVE_INFINITY
  #isIsolated = false
  #needsLease = false
  #timer: Timer

  /**
   * @param isolatedAfterMs the time without contact after which the node is isolated
   * @param leaseNeededAfterMs the time without contact after which a primary needs a lease to serve
   */
  constructor(
    ports: SelfFencingPorts,
    isolatedAfterMs: number,
    leaseNeededAfterMs: number = LEASE_NEEDED_AFTER_MS,
  ) {
    this.#ports = ports
    this.#isolatedAfterMs = isolatedAfterMs
    this.#leaseNeededAfterMs = leaseNeededAfterMs
    this.#timer = this.#scheduleCheck(CHECK_MS)
  }

  get isIsolated(): boolean {
    return this.#isIsolated
  }

  /**
   * Whether another node may have become primary. A primary without followers cannot be replaced before it is isolated.
   */
  mayBeReplaced(replica: Replica): boolean {
    return this.#needsLease && replica.quorum > 1 && !this.#ports.hasLease(replica)
  }

  /**
   * Updates the state from the clock. Call it for each frame of requests.
   * @returns the time since the last contact, which may be overestimated while it is within both limits
   */
  refresh(nowMs: number = this.#ports.clock.monotonicMs()): number {
    // `voterContactMs` may read the clock again, so it is called only when the cached contact time is too old.
    if (nowMs - this.#contactMs > Math.min(this.#isolatedAfterMs, this.#leaseNeededAfterMs))
      this.#contactMs = this.#ports.voterContactMs()
    const sinceContactMs = nowMs - this.#contactMs
    this.#isIsolated = sinceContactMs > this.#isolatedAfterMs
    this.#needsLease = sinceContactMs > this.#leaseNeededAfterMs
    return sinceContactMs
  }

  close(): void {
    this.#timer.cancel()
  }

  #check(): void {
    this.#contactMs = this.#ports.voterContactMs()
    const sinceContactMs = this.refresh()
    this.#timer = this.#scheduleCheck(
      this.#isIsolated ? CHECK_MS : this.#isolatedAfterMs - sinceContactMs + 1,
    )
  }

  #scheduleCheck(delayMs: number): Timer {
    const { scheduler } = this.#ports
    return scheduler.after(Math.min(delayMs, alignedMs(scheduler, delayMs)), () => this.#check())
  }
}
