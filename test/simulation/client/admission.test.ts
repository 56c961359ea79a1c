/** Tests a region's eviction policies and its limit `maxEntryBytes` on a test cluster. */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { adminOf } from '../../support/sites/sites.ts'

const MIB = 1024 * 1024
const HOT = Array.from({ length: 60 }, (_, i) => `hot-${i}`)
const NODE = { partitionCount: 12 }

let cluster: TestCluster
let scanned = 0

afterEach(() => cluster.close())

async function warmHotKeys(cache: Cache, value: unknown = 1): Promise<void> {
  await cluster.run(cache.mset(HOT.map((key) => [key, value] as const)))
  // Write some other entries, which push the hot keys out of the admission window of w-tinylfu.
  await scan(cache, 20, value)
  for (let round = 0; round < 4; round++) await cluster.run(cache.mget(HOT))
}

async function scan(cache: Cache, count: number, value: unknown = 1): Promise<void> {
  for (const end = scanned + count; scanned < end;)
    await cluster.run(Promise.all(Array.from({ length: 20 }, () => cache.set(`scan-${scanned++}`, value))))
}

async function countPresent(cache: Cache, keys: readonly string[] = HOT): Promise<number> {
  return (await cluster.run(cache.mget(keys))).filter((value) => value !== undefined).length
}

describe.each(['s3-fifo', 'w-tinylfu'] as const)('a region with the eviction policy %s', (policy) => {
  it('keeps hot entries through a change of policy, a flood of new keys and a failover', async () => {
    cluster = await createTestCluster({ node: NODE, regions: [{ maxEntries: 300 }] })
    const [cache, admin] = [await cluster.connect({ timeout: '10s' }), adminOf(cluster)]
    await warmHotKeys(cache)
    await cluster.run(admin.regions.alter('default', { policy }))
    await cluster.time.advance(200)
    expect(await countPresent(cache)).toBe(60)
    await warmHotKeys(cache)
    await scan(cache, 600)
    expect(await countPresent(cache)).toBe(60)
    cluster.killNode(cluster.nodes[2] as TestNode)
    expect(await countPresent(cache)).toBe(60)
    await warmHotKeys(cache)
    await scan(cache, 600)
    expect(await countPresent(cache)).toBe(60)
    await cluster.run(admin.regions.alter('default', { policy: 'lru' }))
    await cluster.time.advance(200)
    expect(await countPresent(cache)).toBe(60)
    await scan(cache, 600)
    expect(await countPresent(cache)).toBe(0)
  })

  it("keeps hot entries when a flood of new keys fills the node's memory", async () => {
    const node = { ...NODE, memoryLimitBytes: 16 * MIB, backlogBytes: MIB }
    cluster = await createTestCluster({ node, regions: [{ policy }] })
    const cache = await cluster.connect({ compression: false, timeout: '10s' })
    const page = new Uint8Array(16_000)
    await warmHotKeys(cache, page)
    await scan(cache, 1000, page)
    expect((await cluster.run(cache.stats())).entries).toBeLessThan(750)
    expect(await countPresent(cache)).toBe(60)
  })

  it('keeps the entries that a client reads only from its near cache', async () => {
    cluster = await createTestCluster({ node: NODE, regions: [{ maxEntries: 300, policy }] })
    const [cache, near] = [await cluster.connect(), await cluster.connect({ nearCache: true })]
    const idle = HOT.map((key) => `idle-${key}`)
    const read = (from: Cache, keys: readonly string[]): Promise<unknown> =>
      cluster.run(Promise.all(keys.map((key) => from.get(key))))
    await cluster.run(cache.mset([...HOT, ...idle].map((key) => [key, 1] as const)))
    await read(near, [...HOT, ...idle])
    for (let second = 0; second < 8; second++) {
      await read(near, HOT)
      await cluster.time.advance(1000)
      const others = HOT.map((key) => `${second}-${key}`)
      for (let use = 0; use < 7; use++) await cluster.run(cache.mset(others.map((key) => [key, 1] as const)))
    }
    expect(await countPresent(cache)).toBe(60)
    expect(await countPresent(cache, idle)).toBeLessThan(30)
  })

  it('is described to clients as an LRU region, so that older clients can decode the topology', async () => {
    cluster = await createTestCluster({ nodes: 1, node: NODE, regions: [{ policy, maxEntryBytes: 5000 }] })
    const topology = cluster.nodes[0]?.core?.dataPlane?.topology as Topology
    const { maxEntryBytes: _, ...region } = topology.regions[0] ?? expect.fail()
    expect(region.policy).toBe(policy)
    expect(decodeTopology(encodeTopology(topology, 'client')).regions).toEqual([{ ...region, policy: 'lru' }])
  })
})

describe('values larger than maxEntryBytes', () => {
  const start = async (): Promise<Cache> => {
    const regions = [{ sizeBytes: 300_000, maxEntryBytes: 5000 }]
    cluster = await createTestCluster({ node: NODE, regions })
    return cluster.connect({ compression: false, nearCache: true, timeout: '10s' })
  }

  it.each([5000, 200_000])(
    "writing such a value removes the key's old value everywhere, and evicts no other key (%i bytes)",
    async (bytes) => {
      const cache = await start()
      const other = await cluster.connect({ nearCache: true })
      const large = new Uint8Array(bytes)
      await cluster.run(cache.mset(HOT.map((key) => [key, new Uint8Array(2000)] as const)))
      const writes: (() => Promise<unknown>)[] = [
        () => cache.set('k', large),
        () => cache.mset([['k', large]]),
      ]
      if (bytes < 65_536) writes.push(() => cache.atomic().set('k', large).execute())
      for (const write of writes) {
        await cluster.run(cache.set('k', 'old'))
        await cluster.time.advance(100)
        expect(await cluster.run(other.get('k'))).toBe('old')
        await cluster.run(write())
        expect(await cluster.run(cache.get('k'))).toBeUndefined()
        await cluster.time.advance(100)
        expect(await cluster.run(other.get('k'))).toBeUndefined()
        expect(cluster.nodes.map(({ core }) => core?.dataPlane?.engine.stats.entries)).toEqual([60, 60, 60])
      }
    },
  )

  it.each([5000, 200_000])(
    'getOrSet returns such a value to all waiting callers without caching it (%i bytes)',
    async (bytes) => {
      const caches = [await start(), await cluster.connect({ compression: false })]
      let loads = 0
      const load = async (): Promise<Uint8Array> => new Uint8Array(bytes).fill(++loads)
      const values = await cluster.run(
        Promise.all([...caches, ...caches].map((one) => one.getOrSet('k', load))),
      )
      expect(values.map((value) => value.length)).toEqual([bytes, bytes, bytes, bytes])
      const before = loads
      for (const cache of caches) await cluster.run(cache.getOrSet('k', load))
      expect(loads).toBe(before + 2)
    },
  )

  it('a set-if-absent of such a value stores nothing, and leaves an existing value alone', async () => {
    const cache = await start()
    const claim = () => cluster.run(cache.set('k', new Uint8Array(5000), { when: 'absent' }))
    const [first, second] = [await claim(), await claim()]
    expect([Boolean(first), Boolean(second)]).toEqual([true, true])
    await cluster.run(cache.set('k', 'old'))
    await claim()
    expect(await cluster.run(cache.get('k'))).toBe('old')
  })

  it('the value can be stored once the limit is raised or removed', async () => {
    const cache = await start()
    const { regions } = adminOf(cluster)
    const stays = async (bytes: number): Promise<boolean> => {
      await cluster.time.advance(200)
      await cluster.run(cache.set('k', new Uint8Array(bytes)))
      return cluster.run(cache.has('k'))
    }
    expect([await stays(4999), await stays(5000)]).toEqual([true, false])
    await cluster.run(regions.alter('default', { maxEntryBytes: '8kb' }))
    await cluster.run(regions.alter('default', { ttl: '1h' }))
    expect([await stays(5000), await stays(9000)]).toEqual([true, false])
    await expect(cluster.run(regions.alter('default', { maxEntryBytes: 100 }))).rejects.toThrow('use 4kb to')
    await cluster.run(regions.alter('default', { maxEntryBytes: 0 }))
    expect(await stays(9000)).toBe(true)
  })
})
