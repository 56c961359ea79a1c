import type { TestCluster, TestNode } from 'ringcache/testing'
import { describe, expect, it } from 'vitest'
import { entriesOf, numbered, virtual } from './clusters.ts'

const KEYS = numbered('order', 60)
const SLOW_MS = 300

const lastNode = (cluster: TestCluster): TestNode => cluster.nodes.at(-1) as TestNode

describe('a write', () => {
  it.for([2, 3])('survives the crash of a node with a replication factor of %i', (replicationFactor) =>
    virtual({ node: { replicationFactor } }, async ({ cluster, cache }) => {
      await cache.mset(entriesOf(KEYS))
      const { nodes } = await cache.stats()
      expect(nodes.find(({ node }) => node === lastNode(cluster).nodeId)?.entries).toBeGreaterThan(0)
      cluster.killNode(lastNode(cluster))
      expect(await cache.mget(KEYS)).toEqual(KEYS)
      await cache.set('order:0', 'paid')
      expect(await cache.get('order:0')).toBe('paid')
    })(),
  )

  it.for([
    [{ durability: 'one' }, false],
    [{ durability: 'quorum' }, true],
    [{ durability: 'all' }, true],
    [{ replication: 2 }, true],
  ] as const)(
    'waits for a follower only if its options require that (options: %o, waits: %s)',
    ([options, waits]) =>
      virtual({ regions: [{ durability: 'one' }] }, async ({ cluster, cache }) => {
        for (const from of cluster.nodes)
          for (const to of cluster.nodes) cluster.network.delay(from.nodeId, to.nodeId, SLOW_MS)
        const startMs = cluster.time.monotonicMs()
        await cache.set('order:1', 'paid', options)
        expect(cluster.time.monotonicMs() - startMs >= SLOW_MS).toBe(waits)
      })(),
  )

  it(
    'is refused while fewer replicas are available than its replication option requires',
    virtual({}, async ({ cluster, cache, sleep }) => {
      await cache.set('order:1', 'open', { replication: 3 })
      cluster.killNode(lastNode(cluster))
      await sleep(5000)
      await expect(cache.set('order:1', 'paid', { replication: 3 })).rejects.toMatchObject({
        code: 'NOT_ENOUGH_REPLICAS',
      })
      expect(await cache.get('order:1')).toBe('open')
    }),
  )
})

describe('reads', () => {
  it.for([
    ['primary', 'paid'],
    ['replica', 'open'],
    ['majority', 'paid'],
    ['linearizable', 'paid'],
  ] as const)(
    'read mode %s returns "%s" while only the primary has the update from "open" to "paid"',
    ([read, found]) =>
      virtual({}, async ({ cluster, cache, other }) => {
        await cache.set('order:1', 'open', { durability: 'all' })
        for (const from of cluster.nodes)
          for (const to of cluster.nodes) cluster.network.delay(from.nodeId, to.nodeId, SLOW_MS)
        await cache.set('order:1', 'paid', { durability: 'one' })
        expect(await other.get('order:1', { read })).toBe(found)
      })(),
  )

  it(
    'read mode nearest avoids distant nodes',
    virtual({ client: { read: 'nearest' } }, async ({ cluster, cache, sleep }) => {
      await cache.mset(entriesOf(KEYS), { durability: 'all' })
      for (const { nodeId } of cluster.nodes.slice(0, 2)) cluster.network.delay(nodeId, 'app', SLOW_MS)
      for (const key of KEYS) await Promise.all([cache.get(key), sleep(100)])
      const startMs = cluster.time.monotonicMs()
      expect(await cache.mget(KEYS)).toEqual(KEYS)
      expect(cluster.time.monotonicMs() - startMs).toBeLessThan(SLOW_MS)
    }),
  )
})

describe('a node that joins', () => {
  it(
    'takes over a share of the keys without losing any entry',
    virtual({}, async ({ cluster, cache, sleep }) => {
      await cache.mset(entriesOf(KEYS))
      cluster.startNode(cluster.addNode())
      const holders = async () => (await cache.stats()).nodes.filter(({ entries }) => entries > 0)
      while ((await holders()).length < 4) await sleep(500)
      expect(await cache.mget(KEYS)).toEqual(KEYS)
    }),
  )
})
