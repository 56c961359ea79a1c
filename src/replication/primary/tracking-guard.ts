/**
 * Makes sure that this node may say what changes: each response to a client that keeps answers says that it was told of
 * every change (docs/internals/replication.md, "Near caches"). That holds only for partitions that no other node can lead. The
 * others are given up before the response is sent (R72).
 *
 * The leases of all partitions concerned are looked at when the first of them may have ended, about once a second.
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
  readonly #givesUp: boolean
  /** Until then no lease ends. */
  #untilMs = Number.NEGATIVE_INFINITY
  /** The last partition that was looked at. */
  #begun = 0

  constructor(parts: TrackingGuardParts) {
    this.#parts = parts
    this.#givesUp = keeps(parts.brokenRules, 'near-needs-lease')
  }

  /** To be called before each response that answers a client which keeps answers. */
  look(): void {
    const { clock, tracker, replicas, reads } = this.#parts
    if (tracker.partitions.size === 0 || !this.#givesUp) return
    const nowMs = clock.monotonicMs()
    if (nowMs < this.#untilMs && this.#begun === tracker.begun && !reads.wasSuspended()) return
    this.#untilMs = Number.POSITIVE_INFINITY
    for (const partition of tracker.partitions) {
      const replica = replicas.get(partition)
      const untilMs = replica === undefined ? Number.NEGATIVE_INFINITY : reads.leasedUntilMs(replica)
      if (untilMs <= nowMs) tracker.left(partition)
      else this.#untilMs = Math.min(this.#untilMs, untilMs)
    }
    this.#begun = tracker.begun
  }
}
