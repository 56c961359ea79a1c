/** Scripted scenarios that show which entries a cluster with full memory evicts and which it keeps. */

import type { Cache } from '../../../src/client/cache.ts'
import { drainedRing, ringChange } from '../../../src/control/rebalance/ring-change.ts'
import type { DataPlane } from '../../../src/server/data-plane.ts'
import type { TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { clusterSchedule, type RuleCluster } from './cluster-schedule.ts'
import type { Schedule } from './schedule.ts'

const MIB = 1024 * 1024
const PAGE = new Uint8Array(32_000)
const UNEVEN = 1.25

/** Returns options for nodes that have room for about 250 `PAGE` values. */
function smallNodes(partitionCount: number, more: TestClusterOptions = {}): TestClusterOptions {
  return { node: { partitionCount, memoryLimitBytes: 16 * MIB, backlogBytes: MIB }, ...more }
}

export const MEMORY_SCHEDULES: readonly Schedule[] = [
  clusterSchedule(
    'all primaries evict evenly to make room on a follower with less memory',
    ['pressure-reaches-primaries'],
    smallNodes(12, { eachNode: (nodeId) => (nodeId === 'node-1' ? {} : { memoryLimitBytes: 64 * MIB }) }),
    async (cluster) => (await write(cluster, await connect(cluster), 500)) ?? unevenness(cluster),
  ),
  clusterSchedule(
    'a primary with more partitions keeps more entries',
    ['room-by-partition'],
    smallNodes(4),
    async (cluster) => (await write(cluster, await connect(cluster), 600)) ?? unevenness(cluster),
  ),
  clusterSchedule(
    'a region within its size budget loses no entries to a region without a budget',
    ['budgets-first'],
    smallNodes(12, { regions: [{}, { name: 'sessions', sizeBytes: 12 * MIB }] }),
    async (cluster) => {
      const pages = await connect(cluster)
      const sessions = pages.region('sessions')
      await write(cluster, pages, 100)
      await write(cluster, sessions, 180)
      await write(cluster, pages, 300)
      return missing(cluster, sessions, 180)
    },
  ),
  clusterSchedule(
    'entries that fit in memory are not evicted because of the garbage left by overwrites',
    ['garbage-evicts-nothing'],
    smallNodes(12),
    async (cluster) => {
      const cache = await connect(cluster)
      await write(cluster, cache, 210)
      // Overwrite every second entry with a value of a different size, which leaves a dead record behind.
      for (let i = 0; i < 210; i += 2) await cluster.run(cache.set(`key-${i}`, PAGE.subarray(100)))
      await cluster.time.advance(1000)
      return missing(cluster, cache, 210)
    },
  ),
  clusterSchedule(
    'a full node causes no evictions in a region that has no replica on that node',
    ['evict-where-it-helps'],
    smallNodes(12, { eachNode: (nodeId) => (nodeId === 'node-3' ? {} : { memoryLimitBytes: 64 * MIB }) }),
    async (cluster) => {
      const [region] = cluster.record.regions
      if (region === undefined) throw new Error('no region')
      const group = { name: 'single', replicationFactor: 1, partitionCount: 1 }
      await cluster.run(
        cluster.node(0).core?.admin.propose([
          { kind: 'GroupCreated', group },
          { kind: 'RegionCreated', region: { ...region, name: 'single', group: 'single', minInSync: 1 } },
        ]) ?? Promise.resolve(),
      )
      await cluster.time.advance(2000)
      if (planes(cluster)[2]?.replicator.replica(12) !== undefined)
        throw new Error('the small node has a copy')
      const pages = await connect(cluster)
      const single = pages.region('single')
      await write(cluster, single, 150)
      await write(cluster, pages, 350)
      return missing(cluster, single, 150)
    },
  ),
  clusterSchedule(
    'taking over partitions does not make a full primary evict entries',
    ['allowance-names-partitions'],
    smallNodes(12),
    async (cluster) => {
      await write(cluster, await connect(cluster), 350)
      await cluster.time.advance(1000)
      const before = planes(cluster)[0]?.engine.stats.entries ?? 0
      // Delay the link, so that the new memory quota from node-2 arrives long after node-1 has learned that it is
      // primary.
      cluster.network.delay('node-2', 'node-1', 150)
      cluster.network.delay('node-1', 'node-2', 150)
      drain(cluster, 2)
      await cluster.waitFor(() => planes(cluster)[2]?.replicator.primaries.length === 0, 30_000)
      await cluster.time.advance(2000)
      const after = planes(cluster)[0]?.engine.stats.entries ?? 0
      return after < 0.95 * before ? `${after} of ${before} entries are left` : undefined
    },
  ),
]

function drain(cluster: RuleCluster, at: number): void {
  const { record } = cluster
  const node = record.nodes[at]
  const change = node && ringChange(record, drainedRing(record, node, true))
  if (change === undefined) throw new Error('the node can not be drained')
  cluster.node(0).core?.control.propose(change)
}

function connect(cluster: RuleCluster): Promise<Cache> {
  return cluster.connect({ compression: false })
}

function planes({ nodes }: RuleCluster): (DataPlane | undefined)[] {
  return nodes.map(({ core }) => core?.dataPlane)
}

/** @returns a description of the failure if a write fails */
async function write(cluster: RuleCluster, cache: Cache, count: number): Promise<string | undefined> {
  for (let from = 0; from < count; from += 10) {
    const writes = Array.from({ length: 10 }, (_, i) => cache.set(`key-${from + i}`, PAGE))
    const failed = (await cluster.run(Promise.allSettled(writes))).find(({ status }) => status === 'rejected')
    if (failed?.status === 'rejected') return `a write failed: ${failed.reason}`
  }
  return undefined
}

async function missing(cluster: RuleCluster, cache: Cache, count: number): Promise<string | undefined> {
  const held = await cluster.run(Promise.all(Array.from({ length: count }, (_, i) => cache.has(`key-${i}`))))
  return held.includes(false) ? `${held.filter(Boolean).length} of ${count} entries are left` : undefined
}

function unevenness(cluster: RuleCluster): string | undefined {
  const perPartition = planes(cluster).map((plane) =>
    plane === undefined ? 0 : plane.engine.regionStats(0).entries / plane.replicator.primaries.length,
  )
  return Math.max(...perPartition) <= UNEVEN * Math.min(...perPartition)
    ? undefined
    : `the primaries have ${perPartition.join(', ')} entries in a partition`
}
