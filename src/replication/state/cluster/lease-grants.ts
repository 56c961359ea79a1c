/**
 * Records the leases that this node, as a follower, grants to primaries. While a primary holds a lease, no other node
 * can take over, so it may answer reads without asking its followers (docs/internals/replication/leases.md).
 *
 * Each ACK grants the primary a lease of `leaseMs` on every partition whose epoch both hold (R20). The holder counts it
 * from when it *sent* the acknowledged frame and ends it a tenth early (R21); the grantor counts from its ACK. So if
 * clocks drift by less than 5 %, the lease ends at the holder first. In a takeover the grantor reports how long it may
 * still run.
 *
 * Only monotonic time is used. If the wall clock departs from it by over 500 ms between two checks, the machine may
 * have been suspended, which monotonic clocks may not count. Earlier grants are then void (R24).
 */

import type { Clock } from '../../../kernel/clock.ts'
import type { NodeIndex } from '../../../topology/topology.ts'

export const LEASE_MS = 1000
/** The holder uses only this share of a lease's duration, to allow for clock drift (R21). */
export const LEASE_SHARE = 0.9
const CLOCK_JUMP_MAX_MS = 500

/** Leases that this node granted, by node. */
export class LeaseGrants {
  readonly #leaseMs: number
  readonly #untilMs = new Map<NodeIndex, number>()

  constructor(leaseMs: number) {
    this.#leaseMs = leaseMs
  }

  recordGrant(node: NodeIndex, nowMs: number): void {
    this.#untilMs.set(node, nowMs + this.#leaseMs)
  }

  /** Monotonic time at which the last lease granted to `node` ends at the latest. */
  untilMs(node: NodeIndex): number {
    return this.#untilMs.get(node) ?? Number.NEGATIVE_INFINITY
  }
}

/** Detects that the machine was suspended. */
export class SuspendDetector {
  readonly #clock: Clock
  #clockOffsetMs: number
  #steadySinceMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
    this.#clockOffsetMs = clock.wallMs() - clock.monotonicMs()
  }

  /** The monotonic time at which the two clocks were last seen to diverge. Leases granted before then are void. */
  steadySinceMs(nowMs: number = this.#clock.monotonicMs()): number {
    const clockOffsetMs = this.#clock.wallMs() - nowMs
    if (Math.abs(clockOffsetMs - this.#clockOffsetMs) > CLOCK_JUMP_MAX_MS) this.#steadySinceMs = nowMs
    this.#clockOffsetMs = clockOffsetMs
    return this.#steadySinceMs
  }
}
