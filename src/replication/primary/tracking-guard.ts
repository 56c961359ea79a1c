/**
 * Stops tracking keys for near caches in partitions whose lease has ended (docs/internals/replication.md, "Near
 * caches").
 *
 * Each response to a client with a near cache implies that the client has been notified of every change. This node can
 * promise that only while its lease rules out another primary. So it gives up the tracked keys of all other partitions
 * before the response is sent (R72).
 *
 * The leases are checked together when the earliest of them may have ended, which is about once a second.
 */

import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, keeps } from '../../kernel/rule-switch.ts'
import type { NearCacheTracker } from '../state/clients/near-cache-tracker.ts'
import type { ReplicaTable } from '../state/replicas/replica-table.ts'
import type { LinearizableReads } from './linearizable-reads.ts'

export interface TrackingGuardParts {
  readonly clock: Clock
  readonly tracker: NearCacheTracker
  readonly replicas: ReplicaTable
  readonly reads: LinearizableReads
  readonly brokenRules: BrokenRules | undefined
}

export class TrackingGuard {
  readonly #parts: TrackingGuardParts
  /** False only in tests that break the rule. */
  readonly #requiresLease: boolean
  /** The monotonic time until which all checked leases are valid. */
  #leasedUntilMs = Number.NEGATIVE_INFINITY
  /** The value of `tracker.begun` at the last check. It changes when tracking begins in another partition. */
  #begunAtLastCheck = 0

  constructor(parts: TrackingGuardParts) {
    this.#parts = parts
    this.#requiresLease = keeps(parts.brokenRules, 'near-needs-lease')
  }

  /** Gives up the partitions without a lease. Call it before each response to a client with a near cache. */
  checkLeases(): void {
    const { clock, tracker, replicas, reads } = this.#parts
    if (tracker.partitions.size === 0 || !this.#requiresLease) return
    const nowMs = clock.monotonicMs()
    if (nowMs < this.#leasedUntilMs && this.#begunAtLastCheck === tracker.begun && !reads.wasSuspended())
      return
    this.#leasedUntilMs = Number.POSITIVE_INFINITY
    for (const partition of tracker.partitions) {
      const replica = replicas.get(partition)
      const untilMs = replica === undefined ? Number.NEGATIVE_INFINITY : reads.leasedUntilMs(replica)
      if (untilMs <= nowMs) tracker.left(partition)
      else this.#leasedUntilMs = Math.min(this.#leasedUntilMs, untilMs)
    }
    this.#begunAtLastCheck = tracker.begun
  }
}
