/**
 * Tests guarantees from docs/guide/guarantees.md as an application sees them. docs/internals/testing.md lists the tests
 * of the remaining guarantees.
 */

import { describe, expect, it } from 'vitest'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import type { TestNode } from '../../../src/testing/test-cluster.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

const BRIEF = { timeout: '2s' } as const
/**
 * Starts five nodes, of which three hold the only partition. The voters keep their majority even if two of these
 * replicas fail.
 */
const fiveNodes = (onMajorityLoss: 'serve' | 'block' = 'serve') =>
  ScriptedCluster.start({
    nodes: 5,
    node: { partitionCount: 1, onMajorityLoss },
    regions: [{}, { name: 'lenient', minInSync: 1 }, { name: 'kept', keepAfterLoss: true }],
  })

function adminOf(node: TestNode): AdminService {
  const { admin: control, ports, options } = node.core as NodeCore
  return new AdminService({ ...ports, control, nodeId: options.nodeId })
}

describe('a write', () => {
  it('waits until a hung follower is dropped if its durability is "all", but not if it is "quorum"', async () => {
    const cluster = await fiveNodes()
    const [, , hung] = cluster.replicas()
    hung.host.pause()
    const startMs = cluster.time.monotonicMs()
    const all = cluster.cache.set('all', 1, { durability: 'all' })
    await cluster.run(cluster.cache.set('quorum', 1))
    expect(cluster.replicas()).toContain(hung)
    await cluster.run(all)
    expect(cluster.replicas()).not.toContain(hung)
    expect(cluster.time.monotonicMs() - startMs).toBeLessThan(1500)
  })
})

describe('a write after the failure of two replicas', () => {
  async function lastReplica() {
    const cluster = await fiveNodes()
    await cluster.fill(['a', 'b', 'c', 'd', 'prefix:e', 'f'], 1)
    await cluster.fill(['tagged'], 1, { tags: ['tag'] })
    const [primary, ...followers] = cluster.replicas()
    for (const follower of followers) {
      cluster.killNode(follower)
      await cluster.time.advance(1000)
    }
    expect(cluster.replicas()).toEqual([primary])
    return cluster
  }

  it("succeeds with only one replica left, unless the region's minInSync is 2", async () => {
    const cluster = await lastReplica()
    const { cache } = cluster
    for (const durability of ['quorum', 'all'] as const) {
      await cluster.run(cache.region('lenient').set(durability, 1, { ...BRIEF, durability }))
      await expect(cluster.run(cache.set(durability, 1, { ...BRIEF, durability }))).rejects.toMatchObject({
        code: 'NOT_ENOUGH_REPLICAS',
        message: expect.stringContaining('ringcache region alter default --min-in-sync 1'),
      })
    }
    await expect(cluster.run(cache.atomic().delete('a').set('b', 2).execute(BRIEF))).rejects.toMatchObject({
      code: 'NOT_ENOUGH_REPLICAS',
    })
    await cluster.run(cache.set('one', 1, { durability: 'one' }))
    expect(await cluster.read(['quorum', 'all', 'one', 'a'])).toEqual([undefined, undefined, 1, 1])
    expect(await cluster.run(cache.getOrSet('loaded', () => 2))).toBe(2)
  })

  it('succeeds if it is a removal of any kind', async () => {
    const cluster = await lastReplica()
    const { cache } = cluster
    await cluster.run(cache.delete('a'))
    await cluster.run(cache.mdelete(['b']))
    await cluster.run(cache.getAndDelete('c'))
    await cluster.run(cache.atomic().delete('d').execute())
    await cluster.run(cache.invalidate('pattern', 'prefix:*'))
    await cluster.run(cache.invalidateTags('tag'))
    expect(await cluster.run(cache.keys())).toEqual(['f'])
    await cluster.run(cache.clear())
    expect(await cluster.run(cache.keys())).toEqual([])
  })
})

it('the only survivor of a forced recovery accepts writes until its partition has had a second copy', async () => {
  const cluster = await ScriptedCluster.start({ node: { partitionCount: 1 } })
  const [survivor, ...lost] = cluster.replicas()
  for (const node of lost) cluster.killNode(node)
  await cluster.time.advance(500)
  await cluster.run((survivor.core as NodeCore).recovery.forceRecovery({ dryRun: false }))
  await cluster.time.advance(5000)
  await cluster.fill(['key'], 1)
  cluster.startNode(cluster.addNode())
  const replica = cluster.plane(survivor).replicator.replica(0)
  await cluster.waitFor(() => replica?.members.length === 1)
  expect(replica?.isLoneSurvivor).toBe(false)
})

it('a region that is switched to linearizable reads confirms each read with a follower', async () => {
  const cluster = await ScriptedCluster.start({ node: { partitionCount: 1 } })
  const [primary, ...followers] = cluster.replicas()
  await cluster.run(adminOf(primary).alterRegion({ name: 'default', settings: { read: 'linearizable' } }))
  await cluster.time.advance(1000)
  for (const { nodeId } of followers) cluster.network.cut(nodeId, primary.nodeId)
  const soon = { timeout: '200ms' } as const
  expect(await cluster.run(cluster.cache.get('key', { ...soon, read: 'primary' }))).toBeUndefined()
  await expect(cluster.run(cluster.cache.get('key', soon))).rejects.toMatchObject({ code: 'TIMEOUT' })
})

it('a primary whose only follower hangs answers default reads all the time', async () => {
  const cluster = await ScriptedCluster.start({ node: { partitionCount: 1, replicationFactor: 2 } })
  await cluster.fill(['key'], 1)
  const [, follower] = cluster.replicas()
  follower.host.pause()
  for (let step = 0; step < 20; step++) {
    await cluster.time.advance(200)
    expect(await cluster.run(cluster.cache.get('key', { timeout: '200ms' }))).toBe(1)
  }
})

it.for([
  [3, 1000],
  [1, 3000],
] as const)(
  'an isolated primary refuses reads unless they set allowStale (replication factor %i, after %i ms)',
  async ([replicationFactor, boundMs]) => {
    const cluster = await ScriptedCluster.start({ node: { partitionCount: 1, replicationFactor } })
    const reader = await cluster.connect({ retry: () => false })
    await cluster.run(reader.set('key', 'old'))
    const [primary] = cluster.replicas()
    for (const { nodeId } of cluster.nodes.filter((node) => node !== primary))
      for (const near of [primary.nodeId, 'app']) {
        cluster.network.cut(near, nodeId)
        cluster.network.cut(nodeId, near)
      }
    await cluster.time.advance(boundMs)
    await expect(cluster.run(reader.get('key'))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(await cluster.run(reader.get('key', { allowStale: true }))).toBe('old')
  },
)

it.for([
  [3, [0, 1]],
  [2, [0]],
  [2, [1]],
] as const)(
  'a cluster of %i nodes serves nothing while it has no majority (lost nodes: %j)',
  async ([nodes, lost]) => {
    const cluster = await ScriptedCluster.start({ nodes, regions: [{ keepAfterLoss: true }] })
    const keys = keysOf(40)
    await cluster.fill(keys, 1, { durability: 'all' })
    for (const at of lost) cluster.killNode(cluster.node(at))
    await cluster.time.advance(3000)
    const calls = keys.flatMap((key) => [cluster.cache.get(key, BRIEF), cluster.cache.set(key, 2, BRIEF)])
    const ends = await cluster.run(Promise.allSettled(calls))
    expect(ends.filter(({ status }) => status === 'fulfilled')).toEqual([])
    cluster.startNode(cluster.node(lost[0]))
    expect(new Set(await cluster.read(keys))).toEqual(new Set([1]))
    await cluster.fill(keys, 3)
  },
)

describe('a partition that loses its primary and a follower at once', () => {
  async function crashed(onMajorityLoss: 'serve' | 'block') {
    const cluster = await fiveNodes(onMajorityLoss)
    await cluster.fill(['key'], 1, { durability: 'all' })
    const kept = cluster.cache.region('kept')
    await cluster.run(kept.set('key', 1, { durability: 'all' }))
    const [primary, follower, survivor] = cluster.replicas()
    for (const node of [primary, follower]) cluster.killNode(node)
    const read = async () => [...(await cluster.read(['key'])), await cluster.run(kept.get('key'))]
    return { cluster, survivor, read }
  }

  it('continues from the surviving replica if onMajorityLoss is serve', async () => {
    const { read } = await crashed('serve')
    expect(await read()).toEqual([undefined, 1])
  })

  it('waits for an operator if onMajorityLoss is block', async () => {
    const { cluster, survivor, read } = await crashed('block')
    await cluster.time.advance(15_000)
    await expect(cluster.run(cluster.cache.get('key', BRIEF))).rejects.toMatchObject({ outcome: 'none' })
    expect(await cluster.run(adminOf(survivor).recover())).toMatchObject({ partitions: 1 })
    expect(await read()).toEqual([undefined, 1])
  })

  it('recovers without an operator if the two nodes only hung, even if onMajorityLoss is block', async () => {
    const cluster = await fiveNodes('block')
    await cluster.fill(['key'], 1)
    const hung = cluster.replicas().slice(0, 2)
    for (const { host } of hung) host.pause()
    await cluster.time.advance(15_000)
    await expect(cluster.run(cluster.cache.get('key', BRIEF))).rejects.toMatchObject({ outcome: 'none' })
    for (const { host } of hung) host.resume()
    expect(await cluster.read(['key'])).toEqual([1])
  })
})
