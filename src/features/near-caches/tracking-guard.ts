/**
 * A primary tracks the keys that clients hold in their near caches, and notifies them of changes
 * (docs/internals/features/near-caches.md). Each response implies that the client has missed no notification.
 *
 * This node can promise that only while its lease on a partition rules out another primary. So before a response is
 * sent, it stops tracking the keys of partitions whose lease has ended (R72). All leases are checked together when the
 * earliest may have ended, which is about once a second.
 */

import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { LinearizableReads } from '../../replication/primary/linearizable-reads.ts'
import type { ReplicaTable } from '../../replication/state/replicas/replica-table.ts'
import type { NearCacheTracker } from './near-cache-tracker.ts'

export interface TrackingGuardParts {
  readonly clock: Clock
  readonly tracker: NearCacheTracker
  readonly replicas: ReplicaTable
  readonly reads: LinearizableReads
  readonly brokenRules: BrokenRules | undefined
}

export class TrackingGuard {
  readonly #parts: TrackingGuardParts
  /** False only in tests that break the rule that tracking needs a lease. */
  readonly #requiresLease: boolean
  /** The monotonic time until which all checked leases are valid. */
  #leasedUntilMs = Number.NEGATIVE_INFINITY
  /** The value of `tracker.begun` at the last check. It changes when tracking begins in another partition. */
  #trackingStartsAtLastCheck = 0

  constructor(parts: TrackingGuardParts) {
    this.#parts = parts
    this.#requiresLease = isRuleEnabled(parts.brokenRules, 'near-needs-lease')
  }

  /** Stops tracking in partitions without a lease. Call it before each response to a client with a near cache. */
  checkLeases(): void {
    const { clock, tracker, replicas, reads } = this.#parts
    if (tracker.partitions.size === 0 || !this.#requiresLease) return
    const nowMs = clock.monotonicMs()
    if (
      nowMs < this.#leasedUntilMs &&
      this.#trackingStartsAtLastCheck === tracker.partitionsAdded &&
      !reads.wereLeasesCutShort()
    )
      return
    this.#leasedUntilMs = Number.POSITIVE_INFINITY
    for (const partition of tracker.partitions) {
      const replica = replicas.get(partition)
      const untilMs = replica === undefined ? Number.NEGATIVE_INFINITY : reads.leasedUntilMs(replica)
      if (untilMs <= nowMs) tracker.untrackPartition(partition)
      else this.#leasedUntilMs = Math.min(this.#leasedUntilMs, untilMs)
    }
    this.#trackingStartsAtLastCheck = tracker.partitionsAdded
  }
}
