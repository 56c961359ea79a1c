/**
 * Tests a cluster whose memory is full while a node joins, dies or is upgraded, and the findings of `cluster check` for
 * such a cluster.
 */

import { afterEach, describe, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { NodeOptions } from '../../../src/control/node-options.ts'
import { checkMemory } from '../../../src/node/admin/memory-check.ts'
import { gatherMemoryReports } from '../../../src/node/admin/memory-reports.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { EVICTIONS_PER_WRITE } from '../../../src/replication/primary/expiry-and-eviction.ts'
import type { DataPlane } from '../../../src/server/data-plane.ts'
import { memoryStore } from '../../../src/testing/index.ts'
import {
  createTestCluster,
  type TestCluster,
  type TestClusterOptions,
  type TestNode,
} from '../../../src/testing/test-cluster.ts'
import type { Topology } from '../../../src/topology/topology.ts'

const MIB = 1024 * 1024
const PAGE = new Uint8Array(16_000)
const SESSIONS = Array.from({ length: 50 }, (_, i) => `session-${i}`)
/** Node options that leave room for about 500 `PAGE` values on each node. */
const SMALL = { partitionCount: 24, memoryLimitBytes: 16 * MIB, backlogBytes: MIB }

let cluster: TestCluster
let cache: Cache
let written = 0

afterEach(() => cluster.close())

async function start(options: TestClusterOptions): Promise<void> {
  cluster = await createTestCluster({
    node: SMALL,
    regions: [{}, { name: 'sessions', sizeBytes: MIB }],
    ...options,
  })
  cache = await cluster.connect({ compression: false, timeout: '10s' })
  written = 0
  await cluster.run(cache.region('sessions').mset(SESSIONS.map((id) => [id, 1] as const)))
}

async function write(count: number, prefix = 'page'): Promise<void> {
  for (const end = written + count; written < end;)
    await cluster.run(
      Promise.all(Array.from({ length: 10 }, () => cache.set(`${prefix}-${written++}`, PAGE))),
    )
}

function limitOf(nodeId: string, mebibytes: number): (id: string) => Partial<NodeOptions> {
  return (id) => (id === nodeId ? { memoryLimitBytes: mebibytes * MIB } : {})
}

function planes(): DataPlane[] {
  return cluster.nodes.flatMap(({ core }) => core?.dataPlane ?? [])
}

/**
 * Keeps writing until each running node has its share of the primaries, and each partition has three copies on running
 * nodes.
 */
async function writeUntilBalanced(): Promise<void> {
  const isBalanced = (): boolean =>
    planes().length === cluster.nodes.filter(({ core }) => core !== undefined).length &&
    planes().every(
      ({ replicator: { primaries } }) =>
        primaries.length >= SMALL.partitionCount / planes().length - 2 &&
        primaries.every(({ members, learners }) => members.length === 2 && learners.length === 0),
    )
  while (!isBalanced()) {
    await write(10)
    await cluster.time.advance(1000)
    await expectKept(100)
  }
}

async function expectKept(newest: number): Promise<void> {
  const pages = Array.from({ length: newest }, (_, i) => cache.has(`page-${written - 1 - i}`))
  expect(await cluster.run(Promise.all(pages))).not.toContain(false)
  expect(await cluster.run(cache.region('sessions').mget(SESSIONS))).not.toContain(undefined)
}

async function findings(): Promise<string[]> {
  await cluster.time.advance(1000)
  const { control } = (cluster.nodes[0] as TestNode).core as NodeCore
  const topology = control.topology as Topology
  const reports = await cluster.run(gatherMemoryReports(control.calls, topology))
  return checkMemory(topology, reports).map(({ code }) => code)
}

describe('a full cluster', () => {
  it('keeps its budgeted region and its newest entries while a node with less memory joins', async () => {
    await start({ eachNode: limitOf('node-4', 12) })
    await write(700)
    cluster.startNode(cluster.addNode())
    await writeUntilBalanced()
    await write(100)
    await expectKept(200)
    expect(await findings()).toEqual(['memory-uneven'])
  })

  it.each([1, 2, 3])(
    'does not fill a joining node that stalls between bursts of copies (seed %i)',
    async (seed) => {
      const node = { ...SMALL, memoryLimitBytes: 48 * MIB }
      await start({ seed, node, eachNode: limitOf('node-4', 16) })
      await write(1800)
      const joining = cluster.addNode()
      cluster.startNode(joining)
      const levels = new Set<string | undefined>()
      for (let stalls = 0; stalls < 100; stalls++) {
        joining.host.pause()
        await cluster.time.advance(200)
        joining.host.resume()
        await cluster.time.advance(0)
        levels.add(joining.core?.memory.level)
      }
      expect(joining.core?.memory.refusalCount).toBe(0)
      expect(levels).not.toContain('full')
      await writeUntilBalanced()
    },
  )

  it('copies at full speed to a small joining node if nothing can be evicted', async () => {
    const regions = [{ name: 'sessions' }, { name: 'carts', write: 'behind' as const }]
    await start({ node: { ...SMALL, memoryLimitBytes: 48 * MIB }, eachNode: limitOf('node-4', 15), regions })
    cache.on('storeError', () => {})
    const store = { ...memoryStore(), write: () => Promise.reject(new Error('the database is down')) }
    const carts = cache.region('carts', { store, flushInterval: '1h' })
    for (let at = 0; at < 900; at++) await cluster.run(carts.set(`cart-${at}`, PAGE))
    cluster.startNode(cluster.addNode())
    const isBalanced = ({ replicator: { primaries } }: DataPlane): boolean =>
      primaries.length >= 4 && primaries.every(({ learners }) => learners.length === 0)
    await cluster.waitFor(() => planes().length === 4 && planes().every(isBalanced), 5000)
    expect(planes()[3]?.memory.level).toBe('high')
  })

  it('keeps its budgeted region and its newest entries while it replaces the replicas of a dead node', async () => {
    await start({ nodes: 4 })
    await write(900)
    cluster.killNode(cluster.nodes[3] as TestNode)
    await writeUntilBalanced()
    await expectKept(300)
    expect(await findings()).toEqual([])
  })

  it('keeps its budgeted region and its newest entries when a restarted node takes its partitions back', async () => {
    await start({})
    await write(700)
    const node = cluster.nodes[2] as TestNode
    cluster.killNode(node)
    cluster.startNode(node)
    await writeUntilBalanced()
    await write(150)
    await expectKept(300)
  })
})

describe('a cluster whose region budgets exceed its memory', () => {
  it('gets a warning from the memory check, and evicts from regions without a budget first', async () => {
    await start({
      regions: [{ sizeBytes: 12 * MIB }, { name: 'sessions', sizeBytes: MIB }, { name: 'spare' }],
    })
    expect(await findings()).toEqual(['budgets-exceed-memory'])
    const spare = cache.region('spare')
    await cluster.run(spare.mset(SESSIONS.map((id) => [id, PAGE] as const)))
    await write(700)
    await expectKept(300)
    expect((await cluster.run(spare.stats())).entries).toBe(0)
    expect(await findings()).toEqual(['budgets-exceed-memory'])
  })
})

describe('a region that is close to its size limit', () => {
  it('evicts nothing for a write that arrives in the same event-loop turn as a takeover', async () => {
    await start({ regions: [{ maxEntries: 1500 }, { name: 'sessions' }] })
    await cluster.run(cache.mset(Array.from({ length: 1250 }, (_, i) => [`key-${i}`, i] as const)))
    for (const { replicator } of planes()) {
      const answered = replicator.peerAnswered.bind(replicator)
      // Run the eviction step of a write, to imitate a write that arrives in the same event-loop turn as the peer's
      // answer. A real write cannot be used, because the simulated event loop delivers only one frame per turn.
      vi.spyOn(replicator, 'peerAnswered').mockImplementation((node, body) => {
        answered(node, body)
        replicator.expiryAndEviction.evict(EVICTIONS_PER_WRITE)
      })
    }
    cluster.killNode(cluster.nodes[2] as TestNode)
    await cluster.waitFor(() => planes().flatMap(({ replicator }) => replicator.primaries).length === 24)
    expect(planes().map(({ counters }) => counters.counts(0).evictions)).toEqual([0, 0])
  })
})

describe('keys with one hash tag', () => {
  it('may use all free memory, and the memory check reports the uneven distribution', async () => {
    await start({})
    await write(440, '{one}')
    expect((await cluster.run(cache.stats())).entries).toBe(440)
    expect(await findings()).toEqual(['holdings-uneven'])
  })

  it.for([
    ['products:{"where":{"active":true}}', ['{"where":{"active":true}']],
    ['a:{\u001b[2J}', ['{\\u001b[2J}']],
    ['products', []],
  ] as const)(
    'are named by the memory check if they make a region evict early (%j)',
    async ([prefix, tags]) => {
      await start({ regions: [{ sizeBytes: 3 * MIB }, { name: 'sessions' }] })
      await write(300, prefix)
      const core = cluster.nodes[0]?.core as NodeCore
      const topology = core.dataPlane?.topology as Topology
      const found = checkMemory(
        topology,
        await cluster.run(gatherMemoryReports(core.control.calls, topology)),
      )
      expect(found.filter(({ code }) => code === 'region-evicts-early').map(({ cause }) => cause)).toEqual(
        tags.map(
          (tag) =>
            `the region default evicts although it holds only 33 % of its limit, because many of its keys have the hash tag ${tag}`,
        ),
      )
    },
  )
})

it('memory fragmentation causes no evictions in a region that is within its budget', async () => {
  const regions = [{}, { name: 'kept', sizeBytes: 8 * MIB }, { name: 'sessions', sizeBytes: 8 * MIB }]
  await start({ nodes: 1, node: { ...SMALL, memoryLimitBytes: 32 * MIB }, regions })
  const large = Buffer.alloc(100_000, 'abcdefg')
  const kept = Array.from({ length: 30 }, (_, i) => `kept-${i}`)
  for (const key of kept) {
    await cluster.run(cache.region('kept').set(key, large))
    for (let i = 0; i < 7; i++) await cluster.run(cache.set(`${key}-${i}`, large))
  }
  await write(1500)
  await expectKept(500)
  expect(await cluster.run(cache.region('kept').mget(kept))).toEqual(kept.map(() => large))
})

it('a node at its memory limit compacts dead records to let its replication backlog grow', async () => {
  await start({ node: { ...SMALL, memoryLimitBytes: 64 * MIB, backlogBytes: 16 * MIB } })
  await write(220)
  await cluster.run(
    Promise.all(Array.from({ length: 110 }, (_, i) => cache.delete(`page-${2 * i}`, { durability: 'all' }))),
  )
  const { memory, engine } = planes()[0] as DataPlane
  const backlogBytes = memory.held('backlog')
  expect(engine.deadBytes).toBeGreaterThan(1.5 * MIB)
  expect(engine.stats.compactedBytes).toBe(0)
  // Leave enough memory for the next segment of the record log, but not for the next chunk of the backlog as well.
  memory.add('rest', memory.limitBytes - memory.totalBytes - 1.5 * MIB)

  while (memory.held('backlog') === backlogBytes) await cluster.run(cache.set(`page-${written++}`, PAGE))

  expect(memory.level).toBe('high')
  expect(engine.stats.compactedBytes).toBeGreaterThan(0)
})
