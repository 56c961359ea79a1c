import { clientMetrics } from 'ringcache'
import { describe, expect, it, vi } from 'vitest'
import { entriesOf, numbered, virtual } from './clusters.ts'

describe('a near cache', () => {
  const client = { nearCache: true }

  it(
    'serves repeated reads locally, without asking the cluster or the database',
    virtual({ client }, async ({ cache, other }) => {
      const query = vi.fn(() => 'Emma')
      await other.getOrSet('book:1', query, { ttl: '5m' })
      const { hits } = await cache.stats()
      for (let i = 0; i < 10; i++) expect(await cache.getOrSet('book:1', query, { ttl: '5m' })).toBe('Emma')
      expect(query).toHaveBeenCalledTimes(1)
      expect((await cache.stats()).hits).toBe(hits + 1)
      expect(clientMetrics(cache).regions['default']?.nearHits).toBe(9)
      await cache.delete('book:1')
      expect(cache.peek('book:1')).toBeUndefined()
      expect(await cache.has('book:1')).toBe(false)
    }),
  )

  it(
    'drops an entry that another process overwrites, and emits an invalidation event',
    virtual({ client }, async ({ cache, other, sleep }) => {
      await other.set('theme', 'light')
      await cache.get('theme')
      expect(cache.peek('theme')).toBe('light')
      const listener = vi.fn()
      cache.on('invalidation', listener)
      await other.set('theme', 'dark')
      await sleep(200)
      expect(listener.mock.calls).toMatchObject([[{ kind: 'key', key: 'theme', source: 'cluster' }]])
      expect(cache.peek('theme')).toBeUndefined()
      expect(await cache.get('theme')).toBe('dark')
    }),
  )

  it(
    'drops entries that another process deletes by key, pattern or tag',
    virtual({ client }, async ({ cache, other, sleep }) => {
      const keys = ['single', 'page:1', 'tagged', 'kept']
      await other.mset(entriesOf(keys))
      await other.set('tagged', 'tagged', { tags: 'sale' })
      await cache.mget(keys)
      expect(keys.map((key) => cache.peek(key))).toEqual(keys)
      await Promise.all([
        other.delete('single'),
        other.invalidate('pattern', 'page:*'),
        other.invalidateTags('sale'),
      ])
      await sleep(200)
      expect(keys.map((key) => cache.peek(key))).toEqual([undefined, undefined, undefined, 'kept'])
    }),
  )

  it(
    'receives the new value of a changed key in update mode',
    virtual({ client: { nearCache: { mode: 'update' } } }, async ({ cache, other, sleep }) => {
      await other.set('theme', 'light')
      await cache.get('theme')
      await other.set('theme', 'dark')
      await sleep(200)
      expect(cache.peek('theme')).toBe('dark')
    }),
  )

  it(
    "drops the old value before another client's write resolves, if the region has coherent: true",
    virtual({ client, regions: [{ coherent: true }] }, async ({ cluster, cache, other }) => {
      await other.set('theme', 'light')
      await cache.get('theme')
      expect(cache.peek('theme')).toBe('light')
      for (const { nodeId } of cluster.nodes) cluster.network.delay(nodeId, 'app', 100)
      await other.set('theme', 'dark')
      expect(cache.peek('theme')).toBeUndefined()
    }),
  )

  it(
    'respects maxEntries, and stops serving entries after being disconnected for maxStaleness',
    virtual(
      { client: { nearCache: { maxEntries: 10, maxStaleness: '2s' } } },
      async ({ cache, other, sleep, disconnect }) => {
        const keys = numbered('book', 30)
        const kept = () => keys.filter((key) => cache.peek(key) !== undefined)
        await other.mset(entriesOf(keys))
        for (const key of keys) await cache.get(key)
        expect(kept()).toHaveLength(10)
        disconnect()
        await sleep(2100)
        expect(kept()).toEqual([])
      },
    ),
  )

  it(
    'keeps only frequently read keys in hot mode',
    virtual({ client: { nearCache: 'hot' } }, async ({ cache, other, sleep }) => {
      await other.mset({ bestseller: 1, rarity: 2 })
      await cache.get('rarity')
      for (let i = 0; i < 3000 && cache.peek('bestseller') === undefined; i++)
        await Promise.all([cache.get('bestseller'), sleep(5)])
      expect([cache.peek('bestseller'), cache.peek('rarity')]).toEqual([1, undefined])
    }),
  )
})
