import { describe, expect, it } from 'vitest'
import {
  NearCacheTracker,
  type TrackingClient,
} from '../../../../src/features/near-caches/near-cache-tracker.ts'
import { TrackingGuard } from '../../../../src/features/near-caches/tracking-guard.ts'
import type { LinearizableReads } from '../../../../src/replication/primary/linearizable-reads.ts'
import type { ReplicaTable } from '../../../../src/replication/state/replicas/replica-table.ts'

/**
 * Returns a fake client. When the node tells the client to drop a partition from its near cache, the client adds that
 * partition to `forgotten`.
 */
function trackingClient(forgotten: number[]): TrackingClient {
  return {
    leaseUntilMs: 0,
    noticeCount: 0,
    isOver: false,
    takesValues: false,
    hasLease: () => false,
    changed: () => {},
    offerEntry: () => false,
    onKeysUntracked: (partition) => forgotten.push(partition),
    invalidated: () => {},
    onAckOverdue: () => {},
  }
}

describe('the lease check before a primary responds', () => {
  it("tells clients to drop a partition from their near caches if the primary's lease has expired", () => {
    const tracker = new NearCacheTracker()
    const leasedUntilMs = new Map([
      [1, 1000],
      [2, 100],
      [3, 100],
    ])
    const nowMs = { value: 0 }
    const watch = new TrackingGuard({
      clock: { monotonicMs: () => nowMs.value } as never,
      tracker,
      replicas: { get: (partition: number) => partition } as unknown as ReplicaTable,
      reads: {
        wereLeasesCutShort: () => false,
        leasedUntilMs: (partition: unknown) => leasedUntilMs.get(partition as number) ?? 0,
      } as unknown as LinearizableReads,
      brokenRules: undefined,
    })
    const forgotten: number[] = []
    const client = trackingClient(forgotten)
    tracker.track(1, 7, client, true, false)
    watch.checkLeases()
    // Partition 1 moves to another node. Then the client reads from partition 2.
    tracker.untrackPartition(1)
    tracker.track(2, 7, client, true, false)
    watch.checkLeases()
    nowMs.value = 200
    watch.checkLeases()
    expect(forgotten).toEqual([1, 2])
    // The only client is removed, and a new client then caches a key of partition 3.
    tracker.removeClient(client)
    const next = trackingClient(forgotten)
    tracker.track(3, 7, next, true, false)
    watch.checkLeases()
    expect(forgotten).toEqual([1, 2, 3])
  })
})
