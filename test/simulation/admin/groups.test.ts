/** Tests placement groups, the partitioner and the option `replication: n`, on real nodes with virtual time. */

import { describe, expect, it } from 'vitest'
import { DEFAULT_REGION } from '../../../src/control/node-options.ts'
import { type Cache, partitioner } from '../../../src/index.ts'
import type { NodeId } from '../../../src/kernel/ids.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { placingOf } from '../../../src/topology/placement/groups.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { adminOf } from '../../harness/admin-on-cluster.ts'
import { openOwnCluster, shareCluster } from '../../support/clients/client-on-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

const ENTRIES = Array.from({ length: 60 }, (_, i) => [`key-${i}`, i] as const)
const KEYS = ENTRIES.map(([key]) => key)
const VALUES = ENTRIES.map(([, value]) => value)

function nodeOf({ nodes }: TestCluster, nodeId: string): TestNode {
  return nodes.find((node) => node.nodeId === nodeId) as TestNode
}

function coreOf({ nodes }: TestCluster): NodeCore {
  return nodes.find(({ core }) => core !== undefined)?.core as NodeCore
}

/** Returns the distinct sets of in-sync replicas that the partitions of a placement group have. */
function setsOf(cluster: TestCluster, name: string): string[] {
  const { groups, partitions, nodes } = coreOf(cluster).control.topology as Topology
  const { firstPartition = 0, partitionCount = 0 } = groups.find((group) => group.name === name) ?? {}
  const sets = partitions.slice(firstPartition, firstPartition + partitionCount).map(({ inSync }) =>
    inSync
      .map((node) => nodes[node]?.nodeId)
      .sort()
      .join(),
  )
  return [...new Set(sets)]
}

/** Starts four or five nodes, and writes entries to the region `users`, which is placed on two of the nodes. */
async function withUsers(nodes = 4) {
  const users = {
    name: 'users',
    replicationFactor: 2,
    partitionCount: 4,
    nodes: ['node-3', 'node-4'] as NodeId[],
  }
  const groups = [{ name: 'default', replicationFactor: 3, partitionCount: 4 }, users]
  // Some tests lower the factor of the default group, and then kill a node.
  const regions = [{ minInSync: 1 }, { name: 'users', group: 'users' }]
  const opened = await openOwnCluster({ region: 'users' }, { nodes, node: { groups }, regions })
  await opened.run(opened.cache.mset(ENTRIES))
  return { ...opened, admin: adminOf(opened.cluster) }
}

describe('a placement group', () => {
  it('starts on its configured nodes, and keeps its replication factor while it moves to other nodes', async () => {
    const { cluster, cache, admin, run, time } = await withUsers()
    expect(setsOf(cluster, 'users')).toEqual(['node-3,node-4'])
    const added = cluster.addNode()
    cluster.startNode(added)
    // Wait until the added node is a member of the cluster. It is not on the hash ring yet.
    await cluster.waitFor(() => coreOf(cluster).control.topology?.nodes.length === 5)
    const sizes = new Set<number>()
    time.afterEvent = () => {
      for (const set of setsOf(cluster, 'users')) sizes.add(set.split(',').length)
    }
    await run(admin.groups.alter('users', { nodes: ['node-3', added.nodeId] }, { wait: true }))
    expect(setsOf(cluster, 'users')).toEqual(['node-3,node-5'])
    expect([...sizes].sort()).toEqual([2, 3])
    expect(await run(cache.mget(KEYS))).toEqual(VALUES)
  })

  it('does not block the repair of other groups when it has too few nodes', async () => {
    const { cluster, admin, run } = await withUsers()
    cluster.killNode(nodeOf(cluster, 'node-4'))
    await cluster.waitFor(() => setsOf(cluster, 'default').join() === 'node-1,node-2,node-3', 60_000)
    await cluster.waitFor(() => coreOf(cluster).control.topology?.ring.nodes.length === 3, 60_000)
    expect(setsOf(cluster, 'users')).toEqual(['node-3'])
    expect((await run(admin.check())).findings).toContainEqual(
      expect.objectContaining({ code: 'group-short' }),
    )
  })

  it('moves to other nodes if its own nodes are drained by force', async () => {
    const { cluster, cache, admin, run } = await withUsers(5)
    await expect(run(admin.drainNode('node-4'))).rejects.toThrow('of the group users')
    for (const nodeId of ['node-3', 'node-4']) await run(admin.drainNode(nodeId, { force: true, wait: true }))
    expect(await run(cache.mget(KEYS))).toEqual(VALUES)
    expect(setsOf(cluster, 'users').join()).not.toMatch(/node-[34]/)
    expect((await run(admin.check())).findings).toContainEqual(
      expect.objectContaining({ code: 'group-displaced' }),
    )
  })

  it("recreates a partition on one of the group's nodes when all replicas of that partition are lost", async () => {
    const { cluster, cache, admin, run } = await withUsers(5)
    await run(admin.groups.alter('users', { factor: 1 }, { wait: true }))
    cluster.killNode(nodeOf(cluster, 'node-4'))
    await cluster.waitFor(() => !setsOf(cluster, 'users').includes('node-4'))
    expect(setsOf(cluster, 'users')).toEqual(['node-3'])
    await run(cache.mset(ENTRIES))
  })

  it('rejects invalid or unsatisfiable settings with an explanation', async () => {
    const { admin, run } = await withUsers()
    await run(admin.regions.alter('users', { minInSync: 2 }))
    const refusals: [() => Promise<unknown>, string][] = [
      [() => admin.groups.alter('users', { factor: 3 }), 'needs 3 nodes'],
      [() => admin.groups.alter('users', { factor: 1 }), 'region alter users --min-in-sync 1'],
      [() => admin.groups.alter('users', { factor: 8 }), 'from 1 to 7'],
      [() => admin.groups.alter('users', { nodes: [] }), 'nodes is empty'],
      [() => admin.groups.alter('users', { nodes: ['node-9'] }), 'there is no node node-9'],
      [() => admin.groups.alter('nobody', { factor: 2 }), 'there are default, users'],
      [() => admin.groups.create('users'), 'exists already'],
      [() => admin.groups.create('a b'), 'invalid group name'],
      [() => admin.regions.create('more', { group: 'nobody' }), 'there is no group nobody'],
    ]
    for (const [call, reason] of refusals)
      await expect(run(call())).rejects.toMatchObject({
        code: 'INVALID_ARGUMENT',
        message: expect.stringContaining(reason),
      })
    await run(admin.pauseRebalance())
    const moving = admin.groups.alter('users', { nodes: ['node-1', 'node-2'] }, { wait: true })
    await expect(run(moving)).rejects.toThrow('the rebalance is paused')
  })

  it('can change its replication factor while the rebalance is paused', async () => {
    const { cluster, admin, run } = await withUsers()
    await run(admin.pauseRebalance())
    for (const factor of [4, 2]) {
      await run(admin.groups.alter('default', { factor }, { wait: true }))
      expect(new Set(setsOf(cluster, 'default').map((set) => set.split(',').length))).toEqual(
        new Set([factor]),
      )
    }
  })

  const deaths = [1, 2, 3, 4].flatMap((node) => [2, 5].map((commits) => [node, commits] as const))
  it.each(sized([[3, 2] as const], deaths))(
    'loses no acknowledged write if node-%i dies while the group moves (after %i topology changes)',
    async (node, commits) => {
      const { cluster, cache, run, time } = await withUsers()
      // Delay the links to node-2, so that its copies lack the latest writes. A majority acknowledges these writes
      // without node-2.
      for (const from of ['node-1', 'node-3', 'node-4']) cluster.network.delay(from, 'node-2', 30)
      const epochOf = (): number => coreOf(cluster).control.topology?.epoch ?? 0
      const lastEpoch = epochOf() + commits
      let isOver = false
      const write = async (region: Cache): Promise<void> => {
        const keys: string[] = []
        while (!isOver) {
          const key = `new-${keys.length}`
          await region.set(key, 1, { timeout: '20s' })
          keys.push(key)
          await new Promise<void>((resolve) => time.after(5, resolve))
        }
        expect(await region.mget(keys)).toEqual(keys.map(() => 1))
      }
      const writers = Promise.all([cache, cache.region('default')].map(write))
      await time.advance(50)
      const { control } = coreOf(cluster)
      for (const group of control.topology?.groups ?? []) {
        const nodes = (group.name === 'users' ? ['node-1', 'node-2'] : []) as NodeId[]
        const placing = { replicationFactor: 2, nodes }
        control.propose({ kind: 'GroupAltered', name: group.name, expected: placingOf(group), placing })
      }
      await cluster.waitFor(() => epochOf() >= lastEpoch)
      cluster.killNode(nodeOf(cluster, `node-${node}`))
      await time.advance(1000)
      isOver = true
      await run(writers)
      expect(await run(cache.mget(KEYS))).toEqual(VALUES)
    },
  )
})

it('a cluster that grew from one node to three can raise its replication factor', async () => {
  const { cluster, cache, run } = await openOwnCluster({}, { nodes: 1 })
  const admin = adminOf(cluster)
  await run(cache.mset(ENTRIES))
  for (const _ of [2, 3]) cluster.startNode(cluster.addNode())
  await cluster.waitFor(() => coreOf(cluster).control.topology?.nodes.length === 3)
  await run(admin.groups.alter('default', { factor: 3 }, { wait: true }))
  await expect(run(admin.cancelRebalance())).rejects.toThrow('cannot hold the 3 copies')
  await run(admin.checkSafe({ wait: true }))
  cluster.killNode(nodeOf(cluster, 'node-1'))
  expect(await run(cache.mget(KEYS))).toEqual(VALUES)
})

it('a call to a dropped region fails as soon as the client learns that the region was dropped', async () => {
  const { cluster, cache, run, time } = await openOwnCluster({ region: 'sessions' })
  for (const { nodeId } of cluster.nodes) cluster.network.delay(nodeId, 'app', 50)
  await run(adminOf(cluster).regions.drop('sessions'))
  const startMs = time.monotonicMs()
  const refused = { reason: { code: 'UNKNOWN_REGION' } }
  expect(await run(Promise.allSettled([cache.get('k'), cache.set('k', 1)]))).toMatchObject([refused, refused])
  expect(time.monotonicMs() - startMs).toBeGreaterThanOrEqual(50)
  expect(time.monotonicMs() - startMs).toBeLessThan(100)
})

it('a call to a new region fails with UNAVAILABLE until the primary has learned of the region', async () => {
  const { cluster, cache, run, failure, time } = await openOwnCluster({}, { node: { partitionCount: 1 } })
  const { nodes, partitions } = coreOf(cluster).control.topology as Topology
  const primary = nodeOf(cluster, nodes[partitions[0]?.primary ?? -1]?.nodeId ?? '')
  const other = cluster.nodes.find((node) => node !== primary)?.core as NodeCore
  const release = cluster.network.hold(({ to, lane }) => to === primary.nodeId && lane === 'control')
  const region = { ...DEFAULT_REGION, name: 'late', group: 'default' }
  await run(other.admin.propose([{ kind: 'RegionCreated', region }]))
  await time.advance(50)
  const late = cache.region('late')
  expect(await failure(late.get('k', { timeout: 100 }))).toMatchObject({
    code: 'UNAVAILABLE',
    cause: { code: 'UNKNOWN_REGION', node: primary.nodeId },
  })
  release()
  expect(await run(late.get('k'))).toBeUndefined()
})

describe('a partitioner', () => {
  const open = shareCluster()
  const partitionKey = (key: string): string => (key.startsWith('s:') ? 'sessions' : 'default')

  it('routes each key to its region, in both single-key and multi-key calls', async () => {
    const { cache, run } = await open()
    const routed = partitioner(cache, { partitionKey })
    expect([...(await run(routed.mset({ 's:1': 1, a: 2, 's:2': 3 }))).keys()].sort()).toEqual([
      'a',
      's:1',
      's:2',
    ])
    expect(await run(routed.getOrSet('s:1', () => 9))).toBe(1)
    expect(await run(routed.mget(['s:2', 'a', 'b', 's:1', 'a']))).toEqual([3, 2, undefined, 1, 2])
    expect(await run(cache.keys())).toEqual(['a'])
    expect(routed.regionOf('s:9').regionName).toBe('sessions')
    expect(await run(routed.mdelete(['s:1', 'a', 'b']))).toBe(2)
  })

  it('rejects a partitionKey function that returns no region, and requires `admin` if `partitions` is set', async () => {
    const { cache, failure } = await open()
    const routed = partitioner(cache, { partitionKey: () => undefined as never })
    expect(await failure(routed.get('a'))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(await failure(routed.mget('a'))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(() => partitioner(cache, { partitionKey, partitions: [] } as never)).toThrow('admin')
  })

  it('creates missing groups and regions, even if two processes try at once', async () => {
    const { cluster, cache, run, connect } = await openOwnCluster({}, { network: { latencyMaxMs: 20 } })
    const partitions = [{ name: 'orders', nodes: ['node-2', 'node-3'] }]
    const options = { admin: adminOf(cluster), partitions, partitionKey: () => 'orders' }
    const start = async (client: Cache) => (await partitioner(client, options)).increment('count')
    expect((await run(Promise.all([cache, await connect()].map(start)))).sort()).toEqual([1, 2])
    expect(setsOf(cluster, 'orders')).toEqual(['node-2,node-3'])
    const taken = partitioner(cache, { ...options, partitions: [{ name: 'sessions', nodes: ['node-1'] }] })
    await expect(run(taken)).rejects.toThrow('is in the group default')
  })
})

describe('a write with the option `replication: n`', () => {
  const writes: Record<string, (cache: Cache, options: { replication: number }) => Promise<unknown>> = {
    set: (cache, options) => cache.set('k', 1, options),
    largeSet: (cache, options) => cache.set('k', new Uint8Array(100_000), options),
    delete: (cache, options) => cache.delete('k', options),
    mdelete: (cache, options) => cache.mdelete(['k'], options),
    atomic: (cache, options) => cache.atomic().set('k', 1).execute(options),
    clear: (cache, options) => cache.clear(options),
  }

  it("waits for n copies, or for more if the region's durability requires more", async () => {
    const regions = [{ durability: 'one' }, { name: 'strict', durability: 'all' }] as const
    const node = { partitionCount: 1 }
    const { cluster, cache, run, time } = await openOwnCluster({}, { regions, node })
    const { nodes, partitions } = coreOf(cluster).control.topology as Topology
    const [primary = '', ...followers] =
      partitions[0]?.inSync.map((index) => nodes[index]?.nodeId ?? '') ?? []
    for (const [i, follower] of followers.entries()) cluster.network.delay(primary, follower, 50 * (i + 1))
    const copiesAfter = async (region: string, replication: number): Promise<number> => {
      await time.advance(300)
      const { sequence } = await run(cache.region(region).set('k', 1, { replication }))
      const ends = cluster.nodes.map(({ core }) => core?.dataPlane?.replicator.replica(0)?.lastSequence ?? 0)
      return ends.filter((end) => end >= sequence).length
    }
    expect(await copiesAfter('default', 1)).toBe(1)
    expect(await copiesAfter('default', 2)).toBeGreaterThanOrEqual(2)
    expect(await copiesAfter('default', 3)).toBe(3)
    expect(await copiesAfter('strict', 1)).toBe(3)
  })

  it('fails if fewer than n replicas are in sync, unless a node returns before the timeout', async () => {
    const { cluster, cache, run, failure, time } = await openOwnCluster({ timeout: 500 })
    const third = nodeOf(cluster, 'node-3')
    cluster.killNode(third)
    await time.advance(3000)
    for (const [name, write] of Object.entries(writes)) {
      await run(write(cache, { replication: 2 }))
      expect(await failure(write(cache, { replication: 3 })), name).toMatchObject({
        code: 'NOT_ENOUGH_REPLICAS',
      })
      for (const replication of [4, 0, 1.5, { factor: 3 } as never])
        expect(await failure(write(cache, { replication })), name).toMatchObject({ code: 'INVALID_ARGUMENT' })
    }
    const waiting = cache.set('k', 2, { replication: 3, timeout: '20s' })
    cluster.startNode(third)
    await run(waiting)
  })
})
