import { describe, expect, it } from 'vitest'
import type { Engine } from '../../../../src/engine/engine.ts'
import { NearCacheTracker } from '../../../../src/features/near-caches/near-cache-tracker.ts'
import { NearFeed, type NearFeedPorts } from '../../../../src/features/near-caches/near-feed.ts'
import {
  NEAR_LEASE_MS,
  UnacknowledgedChanges,
} from '../../../../src/features/near-caches/unacknowledged-changes.ts'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'
import type { Replica } from '../../../../src/replication/state/replicas/replica.ts'
import { VirtualTime } from '../../../../src/testing/virtual-time.ts'

const PARTITION = 3
const HASH = 77

function bench(): {
  time: VirtualTime
  kept: NearCacheTracker
  unacknowledged: UnacknowledgedChanges
  feed: NearFeed
  ports: NearFeedPorts
} {
  const time = new VirtualTime()
  const unacknowledged = new UnacknowledgedChanges(time, time)
  const kept = new NearCacheTracker(unacknowledged)
  const results = new ByteWriter(64)
  const engine = {} as Engine
  const ports = {
    clock: time,
    scheduler: time,
    engine,
    tracker: kept,
    unacknowledged,
    results,
    flushSoon: () => {},
  }
  return { time, kept, unacknowledged, feed: new NearFeed(ports), ports }
}

/**
 * Tells the node that the client has cached a miss for a key. The region is coherent, so the client must acknowledge
 * changes to that key.
 */
function trackAbsentEntry(feed: NearFeed): void {
  feed.track({ partition: PARTITION } as Replica, HASH, 1, -1, 0, 1)
}

describe('coherent near caches', () => {
  it("the node waits for a client to acknowledge a key's change, even if the client's read is still unfinished", async () => {
    const { time, kept, unacknowledged, feed } = bench()
    trackAbsentEntry(feed)
    kept.changed(PARTITION, HASH)
    expect(unacknowledged.isAcknowledged(PARTITION, HASH)).toBe(false)
    await time.advance(NEAR_LEASE_MS + 50)
    expect(unacknowledged.isAcknowledged(PARTITION, HASH)).toBe(true)
  })

  it("a client can still acknowledge a key's change after being told to drop its whole near cache", () => {
    const { kept, unacknowledged, feed, ports } = bench()
    trackAbsentEntry(feed)
    kept.changed(PARTITION, HASH)
    const next = new NearFeed(ports, feed)
    expect(unacknowledged.isAcknowledged(PARTITION, HASH)).toBe(false)
    next.onAcknowledgement(next.noticeCount)
    expect(unacknowledged.isAcknowledged(PARTITION, HASH)).toBe(true)
  })
})
