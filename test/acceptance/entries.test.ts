import { describe, expect, it } from 'vitest'
import { entriesOf, numbered, virtual } from './clusters.ts'

describe('single entries', () => {
  it(
    'a process can read and delete an entry that another process has written',
    virtual({}, async ({ cache, other }) => {
      const book = { title: 'Emma', published: new Date('1815-12-23') }
      await cache.set('book:1', book)
      expect(await other.get('book:1')).toEqual(book)
      expect(await other.has('book:1')).toBe(true)
      expect(await other.delete('book:1')).toBe(true)
      expect(await cache.get('book:1')).toBeUndefined()
      expect(await cache.has('book:1')).toBe(false)
    }),
  )

  it(
    'an entry expires after its time to live, unless expire() has extended that time',
    virtual({}, async ({ cache, sleep }) => {
      await cache.set('short', 1, { ttl: '2s' })
      await cache.set('extended', 2, { ttl: 2000 })
      expect(await cache.expire('extended', '1m')).toBe(true)
      await sleep(3000)
      expect(await cache.mget(['short', 'extended'])).toEqual([undefined, 2])
      expect(await cache.ttl('short')).toBeUndefined()
      expect(await cache.ttl('extended')).toBeCloseTo(57_000, -3)
    }),
  )

  it(
    "the ttl of a call overrides the client's default, which overrides the region's default",
    virtual(
      { regions: [{ ttlMs: 60_000 }], client: { ttl: '30s' }, otherClient: {} },
      async ({ cache, other }) => {
        await cache.set('call', 1, { ttl: '10s' })
        await cache.set('client', 1)
        await other.set('region', 1)
        expect(await cache.ttl('call')).toBeCloseTo(10_000, -3)
        expect(await cache.ttl('client')).toBeCloseTo(30_000, -3)
        expect(await cache.ttl('region')).toBeCloseTo(60_000, -3)
      },
    ),
  )

  it(
    'getEntry() returns the creation time, the remaining time to live and the tags',
    virtual({}, async ({ cache, cluster, sleep }) => {
      const writtenAt = cluster.time.wallMs()
      await cache.set('book:1', 'Emma', { ttl: '10s', tags: ['books', 'novels'] })
      await sleep(4000)
      expect(await cache.getEntry('book:1')).toMatchObject({
        value: 'Emma',
        tags: ['books', 'novels'],
        createdAt: expect.closeTo(writtenAt, -3),
        ttlRemaining: expect.closeTo(6000, -3),
        stale: false,
      })
    }),
  )

  it(
    'only one of two concurrent set-if-absent calls creates the entry',
    virtual({}, async ({ cache, other }) => {
      const results = await Promise.all([
        cache.set('seat:4', 'Ada', { when: 'absent' }),
        other.set('seat:4', 'Grace', { when: 'absent' }),
      ])
      expect(results.filter(({ ok }) => ok)).toHaveLength(1)
      expect(await cache.get('seat:4')).toBe(results[0].ok ? 'Ada' : 'Grace')
    }),
  )

  it(
    'only reads with allowStale return an expired entry during its grace period',
    virtual({}, async ({ cache, sleep }) => {
      await cache.set('rate', 1.08, { ttl: '1s', grace: '1m' })
      await sleep(2000)
      expect(await cache.get('rate', { allowStale: false })).toBeUndefined()
      expect(await cache.get('rate', { allowStale: true })).toBe(1.08)
    }),
  )

  it(
    'get() returns the fallback value if the entry is missing or the cluster is unreachable',
    virtual({}, async ({ cache, disconnect }) => {
      expect(await cache.get('theme', { fallback: 'light' })).toBe('light')
      expect(await cache.has('theme')).toBe(false)
      await cache.set('theme', 'dark')
      expect(await cache.get('theme', { fallback: 'light' })).toBe('dark')
      disconnect()
      expect(await cache.get('theme', { fallback: async () => 'from the database' })).toBe(
        'from the database',
      )
    }),
  )
})

describe('calls on multiple keys', () => {
  it(
    'mset() writes several entries, and mget() reads them back',
    virtual({}, async ({ cache, sleep }) => {
      await cache.mset({ tea: 3, coffee: 4 }, { ttl: '1s' })
      expect(await cache.mget(['coffee', 'milk', 'tea'])).toEqual([4, undefined, 3])
      await sleep(1500)
      expect(await cache.mget(['coffee', 'tea'])).toEqual([undefined, undefined])
    }),
  )

  it(
    'a batch of writes or reads returns a result for each operation',
    virtual({}, async ({ cache }) => {
      await cache.set('old', 0)
      const writes = await cache.batch().set('a', 1).set('b', 2, { ttl: '1m' }).delete('old').execute()
      expect(writes.map(({ ok }) => ok)).toEqual([true, true, true])
      expect(await cache.batch().get('b').get('old').get('a').execute()).toEqual([
        { ok: true, value: 2 },
        { ok: true, value: undefined },
        { ok: true, value: 1 },
      ])
      expect(await cache.ttl('b')).toBeCloseTo(60_000, -3)
    }),
  )

  it(
    'an atomic group applies either all of its changes or none',
    virtual({}, async ({ cache }) => {
      await cache.set('{lamp}:stock', 5)
      const sellTo = (buyer: string) =>
        cache
          .atomic()
          .check('{lamp}:stock', { value: 5 })
          .set('{lamp}:stock', 4)
          .set('{lamp}:buyer', buyer)
          .execute()
      expect(await sellTo('Ada')).toMatchObject({ ok: true })
      expect(await sellTo('Grace')).toMatchObject({ ok: false, failedCheck: 0 })
      expect(await cache.mget(['{lamp}:stock', '{lamp}:buyer'])).toEqual([4, 'Ada'])
    }),
  )

  it(
    'listing keys by pattern finds the matches on all nodes',
    virtual({}, async ({ cache }) => {
      const books = numbered('book', 50).sort()
      await cache.mset(entriesOf([...books, ...numbered('film', 50)]))
      const found: string[] = []
      for await (const key of cache.scan('book:*', { batchSize: 7, timeout: '30s' })) found.push(key)
      expect(found.sort()).toEqual(books)
      expect((await cache.keys('book:*')).sort()).toEqual(books)
    }),
  )
})

describe('keys', () => {
  it(
    'a client with a keyPrefix sees and clears only the keys with that prefix',
    virtual({ client: { keyPrefix: 'shop:' }, otherClient: {} }, async ({ cache, other }) => {
      await cache.set('title', 'Shop')
      await other.set('title', 'Blog')
      expect(await other.mget(['shop:title', 'title'])).toEqual(['Shop', 'Blog'])
      expect(await cache.clear()).toBe(1)
      expect(await other.keys()).toEqual(['title'])
    }),
  )

  it(
    'generateKey() builds keys from built-in and custom patterns',
    virtual({ nodes: 1 }, async ({ cache }) => {
      expect(cache.generateKey('user', 7)).toBe('user:7')
      expect(cache.generateKey('inventory', 'lamp')).toBe('inventory:lamp')
      expect(cache.generateKey('order', 12)).toBe('order:12')
      expect(cache.generateKey('session', 'f3')).toBe('session:f3')
      expect(cache.generateKey('analytics', 'visits', '2026-03-01')).toBe('analytics:visits:2026-03-01')
      expect(cache.generateKey('forecast', 'lamp', '2026-03-01')).toBe('forecast:lamp:2026-03-01')
      expect(cache.generateKey('channel', 'web', 'prices')).toBe('channel:web:prices')
      cache.registerKeyPattern('shelf', (room, row) => `shelf:${room}:${row}`)
      expect(cache.generateKey('shelf', 'east', 3)).toBe('shelf:east:3')
    }),
  )
})
