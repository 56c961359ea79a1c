/**
 * Tests a replica that runs out of memory. The replica must never hold only part of a batch, must not be flooded with
 * data, and must catch up once it has memory again.
 */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { memoryStore } from '../../../src/testing/index.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { linkedSites } from '../../support/sites/linked-sites.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

const MIB = 1024 * 1024
const PAIR = { partitionCount: 1, replicationFactor: 2 }
const NETWORK = {
  slowShare: 0,
  latencyMinMs: 2,
  latencyMaxMs: 2,
  bufferBytes: 250_000,
  receiveBytes: 250_000,
}
const PAGE = new Uint8Array(20_000)

const memoryOf = (node: TestNode) => (node.core as NodeCore).memory

/**
 * Simulates heap growth on the node until only 200 KB of its memory are free.
 * @returns a function that frees the memory again
 */
function useUpMemory(node: TestNode): () => void {
  const memory = memoryOf(node)
  const bytes = memory.limitBytes - memory.totalBytes - 200_000
  memory.add('rest', bytes)
  return () => memory.add('rest', -bytes)
}

const succeeds = (write: Promise<unknown>): Promise<boolean> =>
  write.then(
    () => true,
    () => false,
  )

function withRole({ nodes }: TestCluster, role: string): TestNode {
  return nodes.find(({ core }) => core?.dataPlane?.replicator.replica(0)?.role === role) ?? expect.fail()
}

/**
 * Writes until the follower is out of memory and stops applying records.
 * @returns the highest sequence number among the follower's entries, and the last sequence number that it has fully
 * applied
 */
async function exhaust(cluster: TestCluster, write: (i: number) => Promise<unknown>): Promise<number[]> {
  const backup = withRole(cluster, 'backup')
  const { engine, replicator } = backup.core?.dataPlane ?? expect.fail()
  const applied = (node: TestNode) => node.core?.dataPlane?.replicator.replica(0)?.lastSequence
  await cluster.run(write(0))
  await cluster.time.advance(300)
  useUpMemory(backup)
  for (let i = 1; applied(backup) === applied(withRole(cluster, 'primary')); i++) {
    expect(i).toBeLessThan(200)
    await cluster.run(succeeds(write(i)))
    await cluster.time.advance(100)
  }
  const entries: number[] = []
  for (let hash = 0; hash < 2 ** 32;) hash = engine.collectFrom(0, hash, entries)
  return [
    Math.max(...entries.map((e) => engine.versionSequence(e))),
    replicator.replica(0)?.lastSequence ?? 0,
  ]
}

describe('a follower that runs out of memory in the middle of a batch', () => {
  const order = (cache: Cache, i: number) =>
    cache.atomic().set(`{o}:${i}:state`, 'paid').set(`{o}:${i}:items`, PAGE).execute({ timeout: 500 })

  it('never holds only part of an atomic group, and exceeds its memory limit only slightly', async () => {
    const cluster = await ScriptedCluster.start({ node: PAIR })
    const [primary, backup] = cluster.replicas()
    const [held, applied] = await exhaust(cluster, (i) => order(cluster.cache, i))
    expect(held).toBe(applied)
    await cluster.run(
      Promise.all(Array.from({ length: 150 }, (_, i) => succeeds(order(cluster.cache, 1000 + i)))),
    )
    const memory = memoryOf(backup)
    expect(memory.totalBytes - memory.limitBytes).toBeLessThan(3 * MIB)
    cluster.killNode(primary)
    await cluster.time.advance(2000)
    expect(cluster.content(backup).size % 2).toBe(0)
  })

  it('never holds a pending write-behind record without the matching change of the entry', async () => {
    const cluster = await ScriptedCluster.start({
      node: PAIR,
      regions: [{}, { name: 'users', write: 'behind' }],
    })
    const users = cluster.cache.region('users', { store: memoryStore(), flushInterval: '1h' })
    // This value shifts the later values in memory, so that a memory segment fills up between a pending write-behind
    // record and the matching cache entry.
    await cluster.run(cluster.cache.set('shift', new Uint8Array(10_000)))
    const [held, applied] = await exhaust(cluster, (i) => users.set(`user:${i}`, PAGE, { timeout: 500 }))
    expect(held).toBe(applied)
  })

  it('never applies only part of a batch that comes from another site', async () => {
    const { eu, us } = await linkedSites(['eu', 'us'], {
      cluster: { nodes: 3, node: PAIR },
      client: { compression: false },
    })
    const [held, applied] = await exhaust(us.cluster, (i) => order(eu.cache, i))
    expect(held).toBe(applied)
  })
})

describe('a node without free memory', () => {
  /** @returns a function that gives the number of bytes that the node has received since this call */
  function meter(cluster: TestCluster, node: TestNode): () => number {
    let bytes = 0
    cluster.network.onDelivery = (_, to, body) => {
      if (to === node.nodeId) bytes += body.length
      // Fail the test early if the node is being flooded.
      expect(bytes).toBeLessThan(100 * MIB)
    }
    return () => bytes
  }

  it.each([
    ['small', 50_000, 60, 2],
    ['medium', 300_000, 12, 3],
    ['large', 3 * MIB, 4, 3],
  ])('is sent only a few %s values until it has memory again', async (_, bytes, count, replicationFactor) => {
    const cluster = await ScriptedCluster.start({
      network: NETWORK,
      node: { partitionCount: 1, replicationFactor },
    })
    const [primary, full] = cluster.replicas()
    await cluster.fill(['first'], 1, { durability: 'all' })
    const relieve = useUpMemory(full)
    const value = new Uint8Array(bytes)
    const written = Promise.all(keysOf(count).map((key) => cluster.cache.set(key, value)))
    const sent = meter(cluster, full)
    await cluster.time.advance(1000)
    const before = sent()
    await cluster.time.advance(2000)
    expect(sent() - before).toBeLessThan(9 * Math.min(bytes + 10_000, MIB))
    relieve()
    await cluster.run(written)
    await cluster.waitFor(() => cluster.content(full).size === count + 1)
    expect(cluster.plane(primary).replicator.counters.lagging).toBe(0)
  })

  it('still receives an accepted large value after refusing a second large value', async () => {
    const cluster = await ScriptedCluster.start({ node: { partitionCount: 6 } })
    const [primary, full] = cluster.replicas()
    const [refused, taken] = cluster.plane(primary).replicator.primaries
    if (refused === undefined || taken === undefined) expect.fail()
    const keyOf = async (replica: typeof taken): Promise<string> => {
      for (const key of keysOf(50)) {
        const before = replica.lastSequence
        await cluster.fill([key], 1, { durability: 'all' })
        if (replica.lastSequence > before) return key
      }
      return expect.fail()
    }
    const keys = { refused: await keyOf(refused), taken: await keyOf(taken) }
    const release = cluster.network.hold(({ type, to }) => type === FrameType.stage && to === full.nodeId)
    useUpMemory(full)
    memoryOf(full).add('rest', -4 * MIB)
    await cluster.fill([keys.refused], new Uint8Array(8 * MIB))
    await cluster.fill([keys.taken], new Uint8Array(2 * MIB))
    await cluster.time.advance(10)
    const node = cluster.record.nodes.findIndex(({ nodeId }) => nodeId === full.nodeId)
    const states = () =>
      [refused, taken].map(({ members }) => members.find((one) => one.node === node)?.state)
    expect(states()).toEqual(['awaiting', 'awaiting'])
    const seen = new Set<string>()
    cluster.network.onDelivery = () => void seen.add(states().join())
    release()
    await cluster.waitFor(
      () => cluster.plane(full).replicator.replica(taken.partition)?.lastSequence === taken.lastSequence,
    )
    expect(seen).toContain('refused,replicating')
    expect([...seen].filter((both) => both.endsWith('refused'))).toEqual([])
  })

  it('is not flooded with repeated attempts to copy partitions to it', async () => {
    const cluster = await ScriptedCluster.start({ network: NETWORK, node: { partitionCount: 48 } })
    const full = cluster.node(2)
    await cluster.fill(keysOf(1000), PAGE)
    cluster.killNode(full)
    cluster.startNode(full)
    const relieve = useUpMemory(full)
    await cluster.time.advance(1000)
    const sent = meter(cluster, full)
    await cluster.time.advance(6000)
    // The upper bound allows for two primaries that send 4 MiB per second and have one round of copying in flight.
    expect(sent()).toBeGreaterThan(0)
    expect(sent()).toBeLessThan(70 * MIB)
    relieve()
    cluster.network.onDelivery = undefined
    await cluster.healed()
  })

  it.each([1, 300_000])(
    'lets another replica become primary if it has no room for the last written value (%i bytes)',
    async (bytes) => {
      const cluster = await ScriptedCluster.start({ node: { partitionCount: 1 } })
      const [primary, full, holder] = cluster.replicas()
      const ofLog: readonly number[] = [FrameType.replicate, FrameType.recordValue]
      cluster.network.hold(
        ({ type, from, to }) => ofLog.includes(type) && from === primary.nodeId && to === full.nodeId,
      )
      await cluster.fill(['key'], new Uint8Array(bytes))
      useUpMemory(full)
      cluster.killNode(primary)
      await cluster.waitFor(() => cluster.replicas()[0] === full)
      await cluster.waitFor(() => cluster.plane(holder).replicator.replica(0)?.role === 'primary')
      expect(await cluster.run(cluster.cache.get('key'))).toHaveLength(bytes)
    },
  )

  it('the primary frees a large value after failing to replicate it to the full node', async () => {
    const cluster = await ScriptedCluster.start({ node: PAIR })
    const [primary, full] = cluster.replicas()
    useUpMemory(full)
    const written = cluster.cache.set('key', new Uint8Array(2 * MIB), { timeout: 300 })
    expect(await cluster.run(succeeds(written))).toBe(false)
    await cluster.time.advance(1000)
    expect(cluster.plane(primary).replicator.stagedValues).toBe(0)
  })
})
