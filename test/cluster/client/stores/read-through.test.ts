import { describe, expect, it } from 'vitest'
import { z } from 'zod'
import { openStored } from './stored-cluster.ts'

const keys = (count: number) => Array.from({ length: count }, (_, i) => `k${i}`)

describe('a region backed by a data store', () => {
  it('loads a missing row once, for get, has, getEntry and mget', async () => {
    const { users, store, run } = await openStored({ rows: { a: 1, b: 2, c: 3, d: 4 } })
    expect(await run(users.get('a'))).toBe(1)
    expect(await run(users.has('b'))).toBe(true)
    expect(await run(users.getEntry('c'))).toMatchObject({ value: 3, version: { partitionEpoch: 1 } })
    expect(await run(users.mget(['a', 'd', 'none', 'b', 'c']))).toEqual([1, 4, undefined, 2, 3])
    expect(store.loads.map((loaded) => loaded.toSorted())).toEqual([['a'], ['b'], ['c'], ['d', 'none']])
    expect(await run(users.get('none', { fallback: 0 }))).toBe(0)
  })

  it('combines concurrent misses into queries of at most batchSize keys', async () => {
    const all = keys(1200)
    const { users, store, run } = await openStored({ rows: Object.fromEntries(all.map((key) => [key, key])) })
    expect(await run(Promise.all(all.map((key) => users.get(key))))).toEqual(all)
    expect(store.loads.length).toBeLessThanOrEqual(all.length / 50)
    expect(Math.max(...store.loads.map(({ length }) => length))).toBeLessThanOrEqual(500)
  })

  it('serves a stale copy while the store is down, and fails with STORAGE_FAILED if there is no copy', async () => {
    const { users, store, run, time, failure, cache } = await openStored({
      rows: { a: 1 },
      options: { ttl: '1s', grace: '1m' },
    })
    cache.on('loaderError', () => {})
    await run(users.get('a'))
    store.isDown = true
    await time.advance(2000)
    expect(await run(users.get('a'))).toBe(1)
    expect(await failure(users.get('b'))).toMatchObject({
      code: 'STORAGE_FAILED',
      message: 'store.load of the region users failed: connection refused',
    })
  })

  it('fails a read after storeTimeout if the store does not answer', async () => {
    const { users, store, failure } = await openStored({ options: { storeTimeout: '300ms' } })
    store.hold('afterLoad')
    expect(await failure(users.get('a'))).toMatchObject({
      message: expect.stringContaining('300 ms (storeTimeout)'),
    })
  })

  it('reloads rows early with refreshAhead, and caches missing rows with negativeTtl', async () => {
    const options = { ttl: '10s', refreshAhead: 0.5, negativeTtl: '1m' } as const
    const { users, store, run, time } = await openStored({ rows: { a: 1 }, options })
    await run(users.mget(['a', 'none']))
    store.seed({ a: 2 })
    await time.advance(6000)
    expect(await run(users.get('a'))).toBe(1)
    await time.advance(50)
    expect(await run(users.mget(['a', 'none']))).toEqual([2, undefined])
    expect([await run(users.has('none')), await run(users.getEntry('none'))]).toEqual([false, undefined])
    expect(store.loads).toHaveLength(2)
  })

  it('reloads a row whose cached copy does not match the schema', async () => {
    const { users, copies, run } = await openStored({ rows: { a: 1 }, options: { schema: z.number() } })
    await run(copies.set('a', 'one'))
    expect(await run(users.get('a'))).toBe(1)
    expect((await run(users.stats())).mismatches).toBe(1)
  })

  it('refuses set and delete without a write mode, and evict drops the cached copy', async () => {
    const { users, store, run, failure } = await openStored({ rows: { a: 1 } })
    expect(await failure(users.set('a', 2))).toMatchObject({
      message: expect.stringContaining('created without `write`'),
    })
    await run(users.get('a'))
    store.seed({ a: 3 })
    const refusal = {
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining('drop the cached copy with evict'),
    }
    expect(await failure(users.delete('a'))).toMatchObject(refusal)
    expect(await failure(users.mdelete(['a']))).toMatchObject(refusal)
    expect(await run(users.get('a'))).toBe(1)
    expect(await run(users.evict('a'))).toBe(true)
    expect(await run(users.get('a'))).toBe(3)
  })

  it('reports invalid store options and invalid results of the store with clear errors', async () => {
    const { cache, store, failure } = await openStored()
    expect(() => cache.region('users', { batchSize: 5 } as never)).toThrow('needs the option store')
    expect(() => cache.region('users', { store: {} as never })).toThrow('must be a DataStore')
    expect(() => cache.region('users', { store, batchSize: 0 })).toThrow('batchSize is 0')
    expect(() => cache.region('users', { store, refreshAhead: 2 })).toThrow('refreshAhead is 2')
    expect(() => cache.region('users', { store: store.withoutStamps })).toThrow('has another store')
    const numbered = cache.region('default', { store: { load: async () => new Map([[1, 'a']]) as never } })
    expect(await failure(numbered.get('1'))).toMatchObject({
      message: expect.stringContaining('must return a Map'),
    })
  })
})
