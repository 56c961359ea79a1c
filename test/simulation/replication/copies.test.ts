/**
 * Tests that a copy of a partition counts as a replica only if it is complete. Each test delays or drops one frame
 * while a partition is copied, or while a node stops or starts.
 */

import { describe, expect, it } from 'vitest'
import { memoryStore } from '../../../src/testing/memory-data-store.ts'
import type { NodeRecord } from '../../../src/topology/topology.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { sized } from '../../support/runner/test-size.ts'
import { COLD_ROWS } from '../../support/workloads/cold-entries.ts'
import { simulateCopies } from '../harness/copy-simulation.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'
import { COLD_REGIONS } from '../harness/whole-data.ts'

const LARGE = 'v'.repeat(70_000)
/**
 * Enough keys to put an entry in every hash bucket. A partition is copied in batches of entries, and an empty bucket
 * would end a batch early.
 */
const IN_EVERY_BUCKET = keysOf(300, 's')
const SNAPSHOTS = { intervalMs: 300_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }

let cluster: ScriptedCluster

/** Starts a cluster with one partition, runs `fill`, and then stops the last follower. */
async function withoutFollower(fill: () => Promise<unknown>, node = {}) {
  cluster = await ScriptedCluster.start({
    regions: [{}, ...COLD_REGIONS],
    node: { partitionCount: 1, ...node },
  })
  await fill()
  const [primary, follower, learner] = cluster.replicas()
  await cluster.run(cluster.stopNode(learner))
  return { primary, follower, learner }
}

describe('copying a partition to a new replica', () => {
  it('loses no entry if a batch is dropped while the next batch waits for its large values', async () => {
    const { primary, learner } = await withoutFollower(async () => {
      await cluster.fill(keysOf(1500), 'v'.repeat(300))
      await cluster.fill(keysOf(40, 'large'), LARGE)
    })
    cluster.startNode(learner)
    const range = await cluster.holdNext(FrameType.syncRange)
    const staged = await cluster.holdNext(FrameType.staged)
    range.lose()
    await cluster.time.advance(500)
    staged.release()
    await cluster.healed()
    expect(cluster.content(learner)).toEqual(cluster.content(primary))
  })

  it('resends the write results kept for client retries if their frame is lost', async () => {
    const { primary, follower, learner } = await withoutFollower(async () => {})
    await cluster.read(['count'])
    cluster.network.cut(primary.nodeId, 'app')
    const counted = cluster.cache.increment('count')
    await cluster.time.advance(50)
    cluster.startNode(learner)
    const ids = await cluster.holdNext(FrameType.syncIds)
    ids.lose()
    await cluster.healed()
    await cluster.move(learner)
    cluster.network.reset(primary.nodeId, 'app')
    cluster.network.reset(follower.nodeId, 'app')
    expect(await cluster.run(counted)).toBe(1)
  })

  it('the new replica recognizes the retry of a write that was made just as the copying began', async () => {
    const { primary, follower, learner } = await withoutFollower(() => cluster.fill(keysOf(40), LARGE))
    // Wait until the results that the primary keeps for client retries have expired, so that it has none to copy. The
    // test then delays the first batch of copied entries by holding back a large value.
    await cluster.time.advance(70_000)
    await cluster.read(['count'])
    cluster.startNode(learner)
    const staged = await cluster.holdNext(FrameType.staged)
    cluster.network.cut(primary.nodeId, 'app')
    const counted = cluster.cache.increment('count')
    await cluster.time.advance(50)
    expect([FrameType.syncIds, FrameType.syncRange].map((type) => cluster.delivered(type))).toEqual([0, 0])
    staged.release()
    await cluster.healed()
    await cluster.move(learner)
    cluster.network.reset(primary.nodeId, 'app')
    cluster.network.reset(follower.nodeId, 'app')
    expect(await cluster.run(counted)).toBe(1)
  })

  it('the new replica frees its buffered large values if their sender is removed from the cluster', async () => {
    const { primary, follower, learner } = await withoutFollower(() => cluster.fill(keysOf(40), LARGE))
    cluster.startNode(learner)
    await cluster.holdNext(FrameType.syncRange)
    const { largeValuesIn } = cluster.plane(learner).replicator
    expect(largeValuesIn.stageCount).toBeGreaterThan(0)
    // Cut the primary off first, so that its connections close only after it has been removed from the topology.
    for (const { nodeId } of [follower, learner]) cluster.network.cut(primary.nodeId, nodeId)
    const { self } = cluster.plane(primary).replicator
    const member = () => cluster.plane(learner).topology.nodes[self] as NodeRecord
    await cluster.waitFor(() => member().state === 'failed')
    const { nodeId, incarnation } = member()
    follower.core?.control.propose({ kind: 'NodeRemoved', process: { nodeId, incarnation } })
    await cluster.waitFor(() => member().state === 'gone')
    cluster.killNode(primary)
    await cluster.time.advance(3000)
    expect(largeValuesIn.stageCount).toBe(0)
  })

  it('the new replica keeps no outdated value if a batch fails and the entries then get a new expiry', async () => {
    const keys = keysOf(600)
    const { primary, learner } = await withoutFollower(() => cluster.fill(keys, 'old'), {
      snapshots: SNAPSHOTS,
    })
    await cluster.fill(keys, 'new'.repeat(1000))
    await cluster.fill(keysOf(3, 'large'), LARGE)
    cluster.startNode(learner)
    const staged = await cluster.holdNext(FrameType.staged)
    await cluster.time.advance(20)
    staged.release()
    const range = await cluster.holdNext(FrameType.syncRange)
    await cluster.time.advance(100)
    // Reset the bulk connection, so that the new replica drops its buffered large values. The held-back batch of
    // entries needs these values, and therefore cannot be applied.
    cluster.network.reset(primary.nodeId, learner.nodeId, 'bulk')
    await cluster.time.advance(10)
    range.release()
    await cluster.time.advance(10)
    await cluster.run(Promise.all(keys.map((key) => cluster.cache.expire(key, '1h'))))
    expect(cluster.delivered(FrameType.syncBegin)).toBe(1)
    await cluster.healed()
    expect(cluster.delivered(FrameType.syncBegin)).toBeGreaterThan(1)
    expect(cluster.content(learner)).toEqual(cluster.content(primary))
  })

  it('completes for small entries with many long tags', async () => {
    const tags = keysOf(64, 't'.repeat(200))
    const { learner } = await withoutFollower(() => cluster.fill(keysOf(200), 1, { tags }))
    cluster.startNode(learner)
    await cluster.healed()
    expect(cluster.content(learner).size).toBe(200)
  })

  it('does not resend a large value whose slow transfer outlasts the stall timeout', async () => {
    const { primary, learner } = await withoutFollower(() => cluster.fill(['film'], 'v'.repeat(4_000_000)))
    cluster.network.delay(primary.nodeId, learner.nodeId, 250)
    cluster.startNode(learner)
    const begunMs = cluster.time.monotonicMs()
    await cluster.healed()
    expect(cluster.time.monotonicMs() - begunMs).toBeGreaterThan(8000)
    expect(cluster.delivered(FrameType.syncBegin)).toBe(1)
  })

  it('completes even if there is little memory for large values in transit', async () => {
    const fill = async () => {
      await cluster.fill(IN_EVERY_BUCKET, 1)
      for (const key of keysOf(40)) await cluster.fill([key], LARGE)
    }
    const { learner } = await withoutFollower(fill, { valueBytesMax: 100_000 })
    cluster.startNode(learner)
    await cluster.healed()
    expect(cluster.delivered(FrameType.syncBegin)).toBe(1)
  })

  it('completes during writes even if the link breaks after every few batches of entries', async () => {
    const keys = keysOf(sized(4000, 60_000))
    const { primary, learner } = await withoutFollower(() => cluster.fill(keys, 'v'.repeat(200)))
    let ranges = 0
    cluster.network.hold(({ type, from, to }) => {
      if (type !== FrameType.syncRange || ++ranges % sized(5, 25) !== 0) return false
      cluster.network.reset(from, to)
      // These writes change every hash bucket.
      for (const key of keys.slice(0, 300)) void cluster.cache.set(key, ranges)
      return false
    })
    cluster.startNode(learner)
    await cluster.healed()
    expect(cluster.delivered(FrameType.syncBegin)).toBeGreaterThan(3)
    expect(cluster.content(learner)).toEqual(cluster.content(primary))
  })

  it.each([undefined, 'bulk'] as const)(
    'completes for large values on a link that breaks every 500 kB (%s)',
    async (lane) => {
      const { learner } = await withoutFollower(() => cluster.fill(IN_EVERY_BUCKET, 1))
      await cluster.fill(keysOf(40), LARGE)
      let chunks = 0
      cluster.network.hold(({ type, from, to }) => {
        if (type === FrameType.stage && ++chunks % 14 === 0) cluster.network.reset(from, to, lane)
        return false
      })
      cluster.startNode(learner)
      await cluster.healed()
      expect(cluster.content(learner).size).toBe(340)
    },
  )

  it('does not leak a large value that a cache entry shares with a pending database write', async () => {
    const { primary, learner } = await withoutFollower(() => cluster.fill(IN_EVERY_BUCKET, 1))
    const rows = cluster.cache.region(COLD_ROWS, { store: memoryStore(), flushInterval: '1d' })
    for (const key of keysOf(8)) await cluster.run(rows.set(key, LARGE))
    cluster.startNode(learner)
    await cluster.healed()
    expect(cluster.content(learner).size).toBeGreaterThanOrEqual(316)
    expect(cluster.plane(primary).replicator.stagedValues).toBe(0)
  })

  it('the replica frees a buffered large value whose log record never arrived', async () => {
    cluster = await ScriptedCluster.start({ node: { partitionCount: 1, mediumBytesMax: 0 } })
    const [primary, , stalled] = cluster.replicas()
    const release = cluster.network.hold(
      ({ type, to }) => type === FrameType.replicate && to === stalled.nodeId,
    )
    await cluster.fill(['page'], LARGE)
    await cluster.waitFor(() => !cluster.replicas().includes(stalled))
    cluster.network.reset(primary.nodeId, stalled.nodeId, 'operations')
    release()
    await cluster.healed()
    await cluster.time.advance(500)
    expect(cluster.delivered(FrameType.staged, stalled)).toBe(2)
    expect(cluster.plane(stalled).replicator.largeValuesIn.heldBytes).toBe(0)
  })
})

/** A default region whose entries show which copy is left after a loss. */
const KEEPING = [{ keepAfterLoss: true }]

describe('soon after all nodes have started from their snapshots', () => {
  const keys = keysOf(300)

  /**
   * Restarts all nodes from their snapshots. Returns when the primaries serve but have not yet begun to copy their
   * partitions to the other nodes.
   */
  async function restartAll(partitionCount: number, keepAfterLoss = true) {
    // The tests write while the primary has the only copy that is in sync.
    const regions = [{ keepAfterLoss, minInSync: 1 }]
    cluster = await ScriptedCluster.start({ regions, node: { partitionCount, snapshots: SNAPSHOTS } })
    await cluster.fill(keys, 'old', { durability: 'all' })
    await cluster.stopAll()
    const release = cluster.network.hold(({ type }) => type === FrameType.ask)
    cluster.startAll()
    await cluster.read(keys)
    expect(cluster.delivered(FrameType.syncBegin)).toBe(0)
    return release
  }

  it('an orderly stop saves the writes and the deletes', async () => {
    const release = await restartAll(6, false)
    await cluster.fill(keys.slice(0, 100), 'new')
    await cluster.run(cluster.cache.mdelete(keys.slice(100, 200)))
    const before = await cluster.read(keys)
    await cluster.stopAll()
    release()
    cluster.startAll()
    expect(await cluster.read(keys)).toEqual(before)
  })

  it('the third replica keeps its snapshot data while copying to the second replica keeps failing', async () => {
    const release = await restartAll(1)
    await cluster.fill(['added'], LARGE)
    cluster.network.hold(({ type }) => type === FrameType.staged)
    release()
    await cluster.waitFor(() => cluster.delivered(FrameType.syncBegin) === 2)
    cluster.killNode(cluster.replicas()[0])
    expect(new Set(await cluster.read(keys))).toEqual(new Set(['old']))
  })

  it.each([
    ['equal', []],
    ['behind', ['added']],
  ])(
    'replicas keep their snapshot data if the primary crashes while copying to them (logs: %s)',
    async (_, added) => {
      const release = await restartAll(1)
      await cluster.fill(added, 1)
      const [primary] = cluster.replicas()
      cluster.network.hold(({ type, to }) => type === FrameType.syncState && to === primary.nodeId)
      release()
      await cluster.time.advance(500)
      expect(cluster.delivered(FrameType.syncBegin)).toBeGreaterThan(0)
      cluster.killNode(primary)
      expect(new Set(await cluster.read(keys))).toEqual(new Set(['old']))
    },
  )
})

describe('after two of three nodes have crashed', () => {
  it('the partition gets a new primary once the delayed confirmation of an earlier takeover is committed', async () => {
    cluster = await ScriptedCluster.start({ nodes: 5, node: { partitionCount: 1, onMajorityLoss: 'block' } })
    await cluster.fill(['key'], 1)
    const release = cluster.withhold('Settled')
    cluster.killNode(cluster.replicas()[0])
    await cluster.fill(['key'], 2)
    const [successor, survivor] = cluster.replicas()
    cluster.killNode(successor)
    await cluster.time.advance(4000)
    expect(cluster.record.nodes.filter(({ state }) => state === 'failed')).toHaveLength(2)
    expect(cluster.replicas()[0]).toBe(successor)
    release(survivor)
    expect(await cluster.read(['key'])).toEqual([2])
  })

  /**
   * Stalls the last follower until the partition must be copied to it again. During the copying, holds back the first
   * frame of the given type and kills the other two replicas.
   */
  async function crashBefore(type: number) {
    const [primary, follower, stalled] = cluster.replicas()
    stalled.host.pause()
    await cluster.time.advance(1500)
    stalled.host.resume()
    await cluster.holdNext(type)
    for (const node of [primary, follower]) cluster.killNode(node)
    return { dead: [primary, follower], stalled }
  }

  it('the surviving node saves its data when it stops, although it had fallen out of sync', async () => {
    cluster = await ScriptedCluster.start({
      regions: KEEPING,
      node: { partitionCount: 1, snapshots: SNAPSHOTS },
    })
    await cluster.fill(['key'], 1, { durability: 'all' })
    const { stalled } = await crashBefore(FrameType.syncBegin)
    await cluster.run(cluster.stopNode(stalled))
    cluster.startAll()
    expect(await cluster.read(['key'])).toEqual([1])
  })

  it('a retried increment takes effect once, although the surviving node had not finished resynchronizing', async () => {
    cluster = await ScriptedCluster.start({ regions: KEEPING, node: { partitionCount: 1 } })
    await cluster.run(cluster.cache.increment('count'))
    for (const { nodeId } of cluster.nodes) cluster.network.cut(nodeId, 'app')
    const counted = cluster.cache.increment('count')
    await cluster.time.advance(50)
    const { dead } = await crashBefore(FrameType.syncIds)
    for (const node of dead) cluster.startNode(node)
    cluster.network.healAll()
    expect(await cluster.run(counted)).toBe(2)
  })

  it.each([1500, 8000])(
    'the data is recovered from the surviving node, even if that node had stalled for %i ms',
    async (stallMs) => {
      cluster = await ScriptedCluster.start({ regions: KEEPING })
      const keys = keysOf(100)
      await cluster.fill(keys, 1, { durability: 'all' })
      const [stalled, others] = [cluster.node(2), cluster.nodes.slice(0, 2)]
      stalled.host.pause()
      await cluster.time.advance(stallMs)
      expect(cluster.replicas()).not.toContain(stalled)
      for (const node of others) cluster.killNode(node)
      for (const node of others) cluster.startNode(node)
      await cluster.time.advance(500)
      stalled.host.resume()
      await cluster.healed()
      expect(new Set(await cluster.read(keys))).toEqual(new Set([1]))
    },
  )
})

it('all data stays intact when single frames are disrupted during restarts, crashes and joins', async () => {
  for (let seed = 1; seed <= sized(1, 6); seed++) {
    const { violations, coverage } = await simulateCopies(seed)
    expect(violations, `seed ${seed}`).toEqual([])
    expect(coverage.aimed).toBeGreaterThan(0)
  }
})
