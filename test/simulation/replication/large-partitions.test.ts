/**
 * Tests that the work done in one event-loop turn does not grow with the size of a partition. The keys share one hash
 * tag, which puts them in the same partition.
 */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { Change } from '../../../src/client/watches/watch.ts'
import type { Engine } from '../../../src/engine/engine.ts'
import {
  createTestCluster,
  type TestCluster,
  type TestClusterOptions,
  type TestNode,
} from '../../../src/testing/test-cluster.ts'
import { SimulatedCpu } from '../../support/clusters/simulated-cpu.ts'
import { isFull, sized } from '../../support/runner/test-size.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)
const engineOf = ({ core }: TestNode): Engine => core?.dataPlane?.engine as Engine
const running = (): TestNode[] => cluster.nodes.filter(({ core }) => core?.dataPlane !== undefined)
const stored = (): number[] => running().map((node) => engineOf(node).stats.entries)
const leader = (): TestNode => running().find((node) => engineOf(node).regionStats(0).entries > 0) as TestNode
const isClearing = (node: TestNode): boolean =>
  engineOf(node)
    .partitions()
    .some((partition) => engineOf(node).clears.pending(partition).length > 0)

async function start(options: TestClusterOptions = {}): Promise<Cache> {
  const node = { partitionCount: 2, clearedPerTurn: 256, ...options.node }
  cluster = await createTestCluster({ nodes: 3, seed: 1, ...options, node })
  return cluster.connect({ timeout: 20_000 })
}

async function fill(cache: Cache, count: number, prefix = '{a}', ttl?: number): Promise<void> {
  const entries = Array.from({ length: count }, (_, i) => [`${prefix}${i}`, i] as const)
  await run(cache.mset(entries, ttl === undefined ? {} : { ttl }))
}

/**
 * Starts counting how many entries each node reads from its index in one event-loop turn. Each takes 10 µs.
 * @returns a function that gives the highest count so far
 */
function trackEntriesPerTurn(nodes: readonly TestNode[] = running()): () => number {
  let most = 0
  for (const node of nodes) {
    const { index } = engineOf(node)
    const cpu = new SimulatedCpu(node.host, cluster.time)
    let inTurn = 0
    const counting = <T>(into: number[], collect: () => T): T => {
      const before = into.length
      const result = collect()
      if (inTurn === 0) node.host.endOfTurn(() => (inTurn = 0))
      inTurn += into.length - before
      cpu.spend((into.length - before) / 100)
      most = Math.max(most, inTurn)
      return result
    }
    const [collect, collectFrom] = [index.collect.bind(index), index.collectFrom.bind(index)]
    index.collect = (directory, into, max) => counting(into, () => collect(directory, into, max))
    index.collectFrom = (directory, hash, into, end) =>
      counting(into, () => collectFrom(directory, hash, into, end))
  }
  return () => most
}

describe('a clear', () => {
  const COUNT = sized(1000, 5000)
  /**
   * Options that make a clear take seconds: the primary removes one entry per step, and waits for its followers after
   * each step.
   */
  const SLOW = { node: { clearedPerTurn: 1 }, network: { latencyMaxMs: 40 } }

  it('removes a limited number of entries per event-loop turn on every replica, and returns the full count', async () => {
    const cache = await start()
    await fill(cache, COUNT, 'x:{a}')
    await fill(cache, COUNT, 'y:{a}')
    const most = trackEntriesPerTurn()
    const prefixed = await cluster.connect({ keyPrefix: 'x:', timeout: 20_000 })
    expect(await run(prefixed.clear())).toBe(COUNT)
    expect(await run(cache.get('y:{a}7'))).toBe(7)
    expect(await run(cache.clear())).toBe(COUNT)
    await cluster.waitFor(() => stored().every((entries) => entries === 0))
    expect(most()).toBeLessThan(600)
  })

  it('takes effect atomically for later calls, near caches and watches', async () => {
    const cache = await start(SLOW)
    await fill(cache, COUNT)
    await run(cache.increment('{a}counter', 5))
    const near = await cluster.connect({ nearCache: true }, 'near')
    expect(await run(near.get('{a}3'))).toBe(3)
    const changes: Change[] = []
    const watch = await run(near.watch('{a}3'))
    void (async () => {
      for await (const change of watch) changes.push(change)
    })().catch(() => {})
    const cleared = cache.clear()
    const after = [
      cache.get('{a}1'),
      cache.set('{a}2', 'new'),
      cache.increment('{a}counter'),
      cache.keys('*'),
    ]
    const [read, , sum, keys] = await run(Promise.all(after))
    expect([read, sum, (keys as string[]).sort()]).toEqual([undefined, 1, ['{a}2', '{a}counter']])
    expect(await run(near.get('{a}3'))).toBeUndefined()
    expect(isClearing(leader())).toBe(true)
    expect(await run(cleared)).toBe(COUNT + 1)
    await cluster.waitFor(() => stored().every((entries) => entries === 2), 60_000)
    expect(changes.map(({ type }) => type)).toEqual(['delete'])
  })

  it('returns the entry count before the call times out, even if the removal is still running', async () => {
    // One of the network's occasional slow frames could take longer than the whole timeout.
    const cache = await start({ ...SLOW, network: { ...SLOW.network, slowShare: 0 } })
    await fill(cache, COUNT)
    expect(await run(cache.clear({ timeout: 400 }))).toBe(COUNT)
    expect(isClearing(leader())).toBe(true)
  })

  it('makes room in the budget of its region at once', async () => {
    const cache = await start({
      ...SLOW,
      node: { ...SLOW.node, partitionCount: 1 },
      regions: [{ maxEntries: COUNT + 100 }],
    })
    await fill(cache, 100, 'y:{a}')
    await fill(cache, COUNT, 'x:{a}')
    const prefixed = await cluster.connect({ keyPrefix: 'x:' })
    await run(prefixed.clear({ timeout: 400 }))
    await fill(cache, 900, 'z:{a}')
    expect(isClearing(leader())).toBe(true)
    expect(await run(cache.keys('y:*'))).toHaveLength(100)
  })

  it('is finished by the next primary after a crash, without removing entries written after the clear', async () => {
    const cache = await start(SLOW)
    await fill(cache, COUNT)
    const cleared = cache.clear()
    await run(cache.set('{a}2', 'new', { durability: 'all' }))
    expect(running().every(isClearing)).toBe(true)
    cluster.killNode(leader())
    expect(await run(cleared)).toBe(COUNT)
    expect(await run(cache.keys('*'))).toEqual(['{a}2'])
    await cluster.waitFor(() => stored().every((entries) => entries === 1), 60_000)
  })

  it('is preserved by snapshots that are taken while its entries are still being removed', async () => {
    const snapshots = { intervalMs: 100, onStop: false, keepFulls: 2, bytesPerSecond: 0 }
    const cache = await start({
      nodes: 1,
      regions: [{ keepAfterLoss: true }],
      node: { snapshots, replicationFactor: 1 },
    })
    await fill(cache, 600)
    const [node] = cluster.nodes as [TestNode]
    // Keep this process from removing any cleared entry, so that the clear is still pending in the snapshot.
    engineOf(node).clears.pending = () => []
    await run(cache.clear({ timeout: 100 }))
    await run(cache.set('{a}2', 'new'))
    await cluster.time.advance(3000)
    expect(stored()).toEqual([600])
    cluster.killNode(node)
    cluster.startNode(node)
    await cluster.waitFor(() => cluster.isServing(), 60_000)
    expect(await run(cache.keys('*'))).toEqual(['{a}2'])
    await cluster.waitFor(() => stored()[0] === 1)
  })
})

it('dropping a region removes only a limited number of entries per event-loop turn', async () => {
  const options = { nodes: 1, node: { partitionCount: 128, replicationFactor: 1 } }
  const cache = await start({ ...options, regions: [{}, { name: 'short' }] })
  await fill(cache.region('short'), 1000)
  await fill(cache.region('short'), 1000, 'anywhere')
  const most = trackEntriesPerTurn()
  cluster.nodes[0]?.core?.control.propose({ kind: 'RegionDropped', regionId: 1 })
  await cluster.waitFor(() => stored()[0] === 0)
  expect(most()).toBeLessThan(600)
})

it('entries that expire together are removed in consecutive time slices without pauses in between', async () => {
  const cache = await start({ nodes: 1, node: { replicationFactor: 1 } })
  await fill(cache, sized(12_000, 60_000), '{a}', 100_000)
  await cluster.time.advance(99_000)
  const plane = cluster.nodes[0]?.core?.dataPlane
  const { wheel } = engineOf(leader())
  const advance = wheel.advance.bind(wheel)
  const behindMs: number[] = []
  wheel.advance = (nowMs, limit, onDue) => {
    const given = advance(nowMs, limit, onDue)
    if (given === 0 && wheel.isBehind(nowMs)) behindMs.push(nowMs)
    return given
  }
  await cluster.waitFor(() => plane?.engine.stats.entries === 0, 60_000)
  expect(behindMs.length).toBeGreaterThan(3)
  expect(new Set(behindMs.map((ms) => Math.floor(ms / 50))).size).toBeLessThanOrEqual(3)
})

it('a node that returns with many outdated entries removes only a few thousand per event-loop turn', async () => {
  const snapshots = { intervalMs: 3_600_000, onStop: true, keepFulls: 1, bytesPerSecond: 0 }
  const cache = await start({ node: { snapshots, clearedPerTurn: 8192 } })
  await fill(cache, sized(10_000, 50_000))
  const node = cluster.nodes.find((one) => one !== leader()) as TestNode
  await run(cluster.stopNode(node))
  await run(cache.clear())
  cluster.startNode(node)
  await cluster.waitFor(() => node.core?.dataPlane !== undefined)
  const most = trackEntriesPerTurn([node])
  await cluster.waitFor(() => most() > 0 && engineOf(node).stats.entries === 0, 60_000)
  expect(most()).toBeGreaterThan(100)
  expect(most()).toBeLessThan(sized(9000, 20_000))
})

it.runIf(isFull)(
  'a write-behind flush stores all pending writes, but visits only a few thousand entries at a time',
  async () => {
    const cache = await start({
      nodes: 1,
      node: { replicationFactor: 1 },
      regions: [{}, { name: 'rows', write: 'behind' }],
    })
    const written = new Set<string>()
    const store = {
      load: async () => new Map<string, unknown>(),
      write: async (rows: readonly { readonly key: string }[]) => {
        for (const { key } of rows) written.add(key)
      },
    }
    const rows = cache.region('rows', { store, flushInterval: '1h' })
    await fill(rows, 5000)
    const engine = engineOf(cluster.nodes[0] as TestNode)
    const tagged = engine.tags.find.bind(engine.tags)
    let listed = 0
    engine.tags.find = (...search) => {
      const entries = tagged(...search)
      listed = Math.max(listed, entries.length)
      return entries
    }
    const most = trackEntriesPerTurn()
    await run(rows.flush())
    expect(written.size).toBe(5000)
    expect(Math.max(listed, most())).toBeLessThan(4200)
  },
)
