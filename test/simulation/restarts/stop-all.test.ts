/**
 * Tests that nothing is lost, in this site or in a linked site, when all nodes of a cluster with snapshots stop
 * gracefully and start again.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { NodeOptions } from '../../../src/control/node-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { createTestCluster, TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { type LinkedSite, linkedSites } from '../../support/sites/linked-sites.ts'
import { unhealed } from '../harness/healing.ts'
import { simulateStops } from '../harness/stop-simulation.ts'

const KEYS = Array.from({ length: 100 }, (_, i) => `k${i}`)
const ENTRIES = KEYS.map((key) => [key, 1] as const)
const ALL = KEYS.map(() => 1)
const snapshots = { intervalMs: 600_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
const patient = { ...snapshots, stopTimeoutMs: 600_000 }
const network = { slowShare: 0, bufferBytes: 4e6, receiveBytes: 4e6 }
const MIB = 2 ** 20
const random = new SeededRandom(1)
/** Returns 16,000 random bytes, which cannot be compressed. */
const page = (): Uint8Array =>
  new Uint8Array(Uint32Array.from({ length: 4000 }, () => random.uint32()).buffer)
const pages = (count: number) => Array.from({ length: count }, (_, i) => [`page:${i}`, page()] as const)

async function filled(nodes: number, node: Partial<NodeOptions>) {
  const cluster = await createTestCluster({ nodes, network, node: { snapshots, ...node } })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ timeout: 10_000 })
  await cluster.run(cache.mset(ENTRIES))
  return { cluster, cache }
}

const read = (cluster: TestCluster, cache: Cache) => cluster.run(cache.mget(KEYS))

/** Stops the nodes at the same time, and asserts that each node exits without an error. */
async function stop(cluster: TestCluster, ...nodes: readonly TestNode[]): Promise<void> {
  const errors = await cluster.run(Promise.all(nodes.map((node) => cluster.stopNode(node))), 600_000)
  expect(errors.filter(Boolean)).toEqual([])
}

async function start(cluster: TestCluster): Promise<void> {
  for (const node of cluster.nodes) cluster.startNode(node)
  await cluster.waitFor(() => unhealed(cluster).length === 0, 300_000)
}

function setSpeed(nodes: readonly TestNode[], bytesPerSecond: number): void {
  for (const { snapshotDisk } of nodes) if (snapshotDisk) snapshotDisk.bytesPerSecond = bytesPerSecond
}

/** The nodes that hold the first partition, its primary first. */
function holders({ nodes }: TestCluster): TestNode[] {
  const inSync = nodes[0]?.core?.control.topology?.partitions[0]?.inSync ?? []
  return inSync.flatMap((index) => nodes[index] ?? [])
}

describe('when some nodes stop while the cluster keeps running', () => {
  it('the last copy of a partition is handed over', async () => {
    const { cluster, cache } = await filled(5, { replicationFactor: 2 })
    for (const node of holders(cluster)) await stop(cluster, node)
    expect(await read(cluster, cache)).toEqual(ALL)
  })

  it('a node delays its stop until a quorum has the writes that it acknowledged with durability "one"', async () => {
    const { cluster, cache } = await filled(3, { partitionCount: 1 })
    const [primary, ...followers] = holders(cluster) as [TestNode, ...TestNode[]]
    for (const { nodeId } of followers) cluster.network.delay(primary.nodeId, nodeId, 200)
    await cluster.run(cache.set('alone', 1, { durability: 'one' }))
    await cluster.waitFor(() => primary.core?.drain() === true)
    cluster.killNode(primary, { what: 'power' })
    expect(followers.map(({ core }) => core?.status().entries)).toContain(KEYS.length + 1)
  })

  it('all replicas of a partition can stop at the same time without losing data', async () => {
    const { cluster, cache } = await filled(5, { replicationFactor: 2 })
    await stop(cluster, ...holders(cluster))
    expect(await read(cluster, cache)).toEqual(ALL)
  })

  it('a partition keeps its data if its primary and one of its two followers stop at the same time', async () => {
    const { cluster, cache } = await filled(5, { replicationFactor: 3 })
    await stop(cluster, ...holders(cluster).slice(0, 2))
    expect(await read(cluster, cache)).toEqual(ALL)
    const { partitions = [] } = cluster.nodes.find(({ core }) => core)?.core?.control.topology ?? {}
    expect(partitions.map(({ recoveredAt }) => recoveredAt)).toEqual(Array(8).fill(0))
  })

  it('a node that cannot hand its partitions over in time exits with an error', async () => {
    const { cluster } = await filled(3, {
      replicationFactor: 1,
      snapshots: { ...snapshots, stopTimeoutMs: 2000 },
    })
    const [first, ...others] = cluster.nodes as [TestNode, ...TestNode[]]
    for (const { nodeId } of others) cluster.network.cut(first.nodeId, nodeId)
    expect((await cluster.run(cluster.stopNode(first)))?.message).toMatch(/not handed over in time/)
  })

  it('a node without snapshots hands nothing over', async () => {
    const cluster = await createTestCluster({ nodes: 3, node: { replicationFactor: 1 } })
    onTestFinished(() => cluster.close())
    const cache = await cluster.connect({ timeout: 10_000 })
    await cluster.run(cache.mset(ENTRIES))
    await stop(cluster, ...holders(cluster))
    expect(await read(cluster, cache)).toContain(undefined)
  })
})

describe('with little memory', () => {
  const entriesOf = ({ nodes }: TestCluster): number =>
    nodes.reduce((sum, { core }) => sum + (core?.status().entries ?? 0), 0)

  /** Starts a cluster and writes `count` values of 16,000 bytes. Each node has room for about 520 such values. */
  async function withPages(nodes: number, count: number): Promise<TestCluster> {
    const memory = { memoryLimitBytes: 16 * MIB, backlogBytes: MIB }
    const { cluster, cache } = await filled(nodes, { replicationFactor: 1, partitionCount: 30, ...memory })
    const value = page()
    for (let i = 0; i < count; i += 10)
      await cluster.run(cache.mset(Array.from({ length: 10 }, (_, j) => [`page:${i + j}`, value] as const)))
    expect(entriesOf(cluster)).toBe(KEYS.length + count)
    return cluster
  }

  it.each([
    { nodes: 3, stopping: 1, count: 1300 },
    // The remaining nodes have room for the partitions of either stopping node, but not of both.
    { nodes: 5, stopping: 2, count: 1900 },
  ])(
    'stopping nodes keep the partitions that fit on no other node in their snapshots ($stopping of $nodes nodes)',
    async ({ nodes, stopping, count }) => {
      const cluster = await withPages(nodes, count)
      const stopped = cluster.nodes.slice(0, stopping)
      const errors = await cluster.run(Promise.all(stopped.map((node) => cluster.stopNode(node))), 5000)
      for (const node of stopped) cluster.startNode(node)
      await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
      await cluster.time.advance(5000)
      expect(entriesOf(cluster)).toBe(KEYS.length + count)
      expect(errors.filter(Boolean)).toEqual([])
    },
  )

  it("nodes that are more than half full still take over a stopping node's partitions if these fit", async () => {
    const cluster = await withPages(5, 1500)
    await stop(cluster, ...cluster.nodes.slice(0, 1))
    await cluster.time.advance(5000)
    expect(entriesOf(cluster)).toBe(KEYS.length + 1500)
  })
})

it.each([
  { what: 'process', afterMs: 200 },
  { what: 'power', afterMs: 20_000 },
] as const)(
  'the last running node stops without waiting for peers that died of a $what failure',
  async ({ what, afterMs }) => {
    const { cluster } = await filled(3, { snapshots: { ...snapshots, stopTimeoutMs: 2000 } })
    const [last, ...others] = cluster.nodes as [TestNode, ...TestNode[]]
    // Kill both nodes at the same time, so that the topology still lists them as up.
    for (const node of others) cluster.killNode(node, { what })
    await cluster.time.advance(afterMs)
    await stop(cluster, last)
  },
)

it('a founding node that stops while its snapshot store is opening logs no disk warning', async () => {
  const warnings: string[] = []
  const warn = (message: string): void => void warnings.push(message)
  const log = { debug: () => {}, info: () => {}, warn, error: warn }
  const cluster = new TestCluster({ nodes: 1, node: { snapshots }, log })
  onTestFinished(() => cluster.close())
  const [node] = cluster.nodes as [TestNode]
  const disk = node.snapshotDisk ?? { hangs: false }
  disk.hangs = true
  await cluster.start()
  expect(node.core?.status().snapshots?.state).toBe('opening')
  cluster.time.after(100, () => {
    disk.hangs = false
  })
  await stop(cluster, node)
  expect(warnings).toEqual([])
})

describe('on slow disks', () => {
  it("a stopping node's final snapshot delays no calls if its partitions have other replicas", async () => {
    const { cluster, cache } = await filled(3, {})
    setSpeed(cluster.nodes, 5000)
    const [node] = cluster.nodes as [TestNode]
    const stopping = cluster.stopNode(node)
    let longestMs = 0
    while (node.core !== undefined) {
      const begunMs = cluster.time.monotonicMs()
      await cluster.run(cache.mset(ENTRIES))
      longestMs = Math.max(longestMs, cluster.time.monotonicMs() - begunMs)
      await cluster.time.advance(100)
    }
    expect(await stopping).toBeUndefined()
    expect(longestMs).toBeLessThan(300)
  })

  it("a stopped node's partitions are not reset to empty while the other nodes are still saving", async () => {
    const { cluster, cache } = await filled(3, { replicationFactor: 1 })
    await cluster.run(cache.mset(pages(150)))
    // Slow down two disks, so that saving takes longer than the cluster waits for an absent node.
    setSpeed(cluster.nodes.slice(0, 2), 30_000)
    await stop(cluster, ...cluster.nodes)
    await start(cluster)
    expect(await read(cluster, cache)).toEqual(ALL)
  })

  it('a node keeps saving and loading as long as its disk makes progress, and the other nodes wait for it', async () => {
    const { cluster, cache } = await filled(3, { replicationFactor: 1, snapshots: patient })
    await cluster.run(cache.mset(pages(300)))
    setSpeed(holders(cluster), 25_000)
    await stop(cluster, ...cluster.nodes)
    const begunMs = cluster.time.monotonicMs()
    await start(cluster)
    expect(await read(cluster, cache)).toEqual(ALL)
    expect(cluster.time.monotonicMs() - begunMs).toBeGreaterThan(40_000)
  })
})

describe('with another site', () => {
  async function sites(nodes: number, node: Partial<NodeOptions> = {}) {
    const regions = [{}, { name: 'pages' }]
    const cluster = { nodes, network, regions, node: { snapshots, ...node } }
    const linked = await linkedSites(['eu', 'us'], { cluster, client: { timeout: 10_000 } })
    await linked.run(linked.eu.cache.mset(ENTRIES))
    await linked.settle()
    return linked
  }

  async function expectAll(...all: readonly LinkedSite[]): Promise<void> {
    await all[0]?.cluster.time.advance(4000)
    for (const { cluster, cache } of all) expect(await read(cluster, cache)).toEqual(ALL)
  }

  it('nothing is lost when nodes with slow disks stop one after the other', async () => {
    const { eu, us, run } = await sites(3)
    await run(eu.cache.region('pages').mset(pages(50)))
    setSpeed(eu.cluster.nodes, 300_000)
    for (const node of eu.cluster.nodes) await stop(eu.cluster, node)
    await start(eu.cluster)
    await expectAll(eu, us)
  })

  it('a full node keeps its entries and logs after leaving the cluster, until its snapshot is saved', async () => {
    const { eu, run } = await sites(3, { memoryLimitBytes: 16 * MIB, backlogBytes: MIB })
    const { cluster } = eu
    const [node, ...others] = cluster.nodes as [TestNode, ...TestNode[]]
    const core = node.core as NodeCore
    await run(Promise.resolve(core.snapshots?.save()))
    await run(
      eu.cache.mset(
        KEYS.map((key) => [`late:${key}`, 1] as const),
        { durability: 'all' },
      ),
    )
    core.drain()
    core.memory.add('rest', core.memory.limitBytes - core.memory.totalBytes - MIB)
    setSpeed([node], 20_000)
    const saving = core.snapshots?.saveRest(() => core.leave())
    await cluster.waitFor(() => core.status().primaries === 0, 500)
    expect(await run(Promise.resolve(saving))).toBeUndefined()
    for (const each of [node, ...others]) cluster.killNode(each)
    setSpeed([node], 1e9)
    cluster.startNode(node)
    await cluster.waitFor(() => node.core?.snapshots?.isReady === true)
    const copies = [...(node.core?.dataPlane?.replicator.spares.complete.values() ?? [])]
    expect(copies.map(({ stop }) => stop?.incarnation)).toEqual(Array(8).fill(core.incarnation))
    expect(node.core?.status().entries).toBeGreaterThanOrEqual(2 * KEYS.length)
  })

  it('nothing is lost when five nodes stop one after the other, starting with the replicas of one partition', async () => {
    const { eu, us } = await sites(5, { replicationFactor: 2 })
    for (const node of holders(eu.cluster)) await stop(eu.cluster, node)
    await eu.cluster.time.advance(11_000)
    for (const node of eu.cluster.nodes) await stop(eu.cluster, node)
    await start(eu.cluster)
    await expectAll(eu, us)
  })

  it('changes not yet sent to the other site survive a restart, even after many writes to other regions', async () => {
    const { eu, us, run } = await sites(1, { partitionCount: 1 })
    await run(eu.sync.close())
    await run(eu.cache.set('undelivered', 1))
    await run(eu.cache.region('pages').mset(pages(300)))
    await stop(eu.cluster, ...eu.cluster.nodes)
    await start(eu.cluster)
    await eu.start()
    await expectAll(eu, us)
    expect(await run(us.cache.get('undelivered'))).toBe(1)
  })

  it.each([1, 3])(
    'a stopping node reports an error if its snapshot cannot hold all changes for the other site (%i nodes)',
    async (nodes) => {
      const { eu, run } = await sites(nodes, { partitionCount: 1, backlogBytes: 64 * MIB })
      await run(eu.sync.close())
      await run(eu.cache.set('undelivered', 1))
      const value = page()
      const batch = Array.from({ length: 50 }, (_, i) => [`page:${i}`, value] as const)
      for (let i = 0; i < 44; i++) await run(eu.cache.region('pages').mset(batch))
      const error = await run(eu.cluster.stopNode(holders(eu.cluster)[0] as TestNode))
      expect(error?.message).toMatch(/1 partitions have changes that other sites lack/)
    },
  )

  it('a node exits with an error if it hands over partitions whose changes the other site still lacks', async () => {
    const { eu, run } = await sites(3, { replicationFactor: 1 })
    await run(eu.sync.close())
    await run(eu.cache.mset(ENTRIES))
    const error = await run(eu.cluster.stopNode(eu.cluster.nodes[0] as TestNode))
    expect(error?.message).toMatch(/other sites lack changes/)
  })
})

it.runIf(isFull).each([false, true])('random stops lose nothing (with sites: %s)', async (hasSites) => {
  for (let seed = 1; seed <= 4; seed++)
    expect((await simulateStops(seed, { hasSites })).violations, `seed ${seed}`).toEqual([])
})
