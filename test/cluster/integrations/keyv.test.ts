import { Keyv } from 'keyv'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { KeyvRingcache } from '../../../src/integrations/keyv.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const HOUR_MS = 3_600_000
let cache: Cache

beforeAll(async () => {
  cache = await connect({
    ...PATIENT,
    embedded: { memory: '64mb', regions: [{ name: 'default' }, { name: 'short', ttl: '1m' }] },
  })
})
afterEach(() => cache.clear())
afterAll(() => cache.close())

describe('KeyvRingcache', () => {
  it('never expires an entry that was set without a ttl, even if the region has a default ttl', async () => {
    const region = cache.region('short')
    const store = new KeyvRingcache(region)
    await store.set('none', 1)
    await store.set('zero', 1, 0)
    await store.setMany([{ key: 'many', value: 1 }])
    const expiries = await Promise.all(['none', 'zero', 'many'].map((key) => region.getEntry(key)))
    expect(expiries.map((entry) => entry?.expiresAt)).toEqual([undefined, undefined, undefined])
  })

  it('accepts a fractional time to live, and treats more than a century as no expiry', async () => {
    const store = new KeyvRingcache(cache)
    await store.set('long', 1, 1e15)
    expect((await cache.getEntry('long'))?.expiresAt).toBeUndefined()
    await expect(store.set('short', 1, 0.5)).resolves.toBe(true)
  })

  it('deletes an entry that is written with a negative time to live', async () => {
    const store = new KeyvRingcache(cache)
    await store.set('k', 1)
    await store.set('k', 2, -5)
    expect(await store.has('k')).toBe(false)
    await store.set('k', 1)
    await store.setMany([
      { key: 'k', value: 2, ttl: -5 },
      { key: 'other', value: 3, ttl: HOUR_MS },
    ])
    expect(await store.getMany(['k', 'other'])).toEqual([undefined, 3])
  })

  it('keeps the entries of the namespaces a and a:b separate', async () => {
    const [outer, inner] = ['a', 'a:b'].map(
      (namespace) => new Keyv({ store: new KeyvRingcache(cache), namespace }),
    ) as [Keyv, Keyv]
    await inner.set('k', 'inner')
    await outer.set('b:k', 'outer')
    expect(await inner.get('k')).toBe('inner')
    await outer.clear()
    expect(await inner.get('k')).toBe('inner')
    expect(await outer.get('b:k')).toBeUndefined()
  })

  it('treats wildcard characters in a namespace literally', async () => {
    const [star, plain] = ['a*', 'ab'].map(
      (namespace) => new Keyv({ store: new KeyvRingcache(cache), namespace }),
    ) as [Keyv, Keyv]
    await plain.set('k', 1)
    await star.set('k', 2)
    await star.clear()
    expect(await plain.get('k')).toBe(1)
    expect(await star.get('k')).toBeUndefined()
  })

  it('clears and iterates over more keys than fit into one batch', async () => {
    const keyv = new Keyv({ store: new KeyvRingcache(cache), namespace: 'many' })
    const keys = Array.from({ length: 1200 }, (_, index) => `k${index}`)
    await keyv.setMany(keys.map((key) => ({ key, value: key })))
    await cache.set('other', 1)
    const found: [string, string][] = []
    for await (const entry of keyv.iterator()) found.push(entry as [string, string])
    expect(new Map(found)).toEqual(new Map(keys.map((key) => [key, key])))
    expect(await keyv.has([...keys, 'none'])).toEqual([...keys.map(() => true), false])
    await keyv.clear()
    expect(await cache.keys('*')).toEqual(['other'])
  })

  it('returns a boolean per key from deleteMany once Keyv 6 has read the capabilities property', async () => {
    const store = new KeyvRingcache(cache)
    await store.set('a', 1)
    expect(await store.deleteMany(['a', 'b'])).toBe(false)
    await store.set('a', 1)
    expect(store.capabilities.expires).toBe(false)
    expect(await store.deleteMany(['none', 'a', 'b'])).toEqual([false, true, false])
  })

  it('reports failures through the error event of Keyv', async () => {
    const closed = await connect({ ...PATIENT, embedded: { memory: '16mb' } })
    await closed.close()
    const keyv = new Keyv({ store: new KeyvRingcache(closed) })
    const codes: unknown[] = []
    keyv.on('error', (error: { code?: string }) => codes.push(error.code))
    expect(await keyv.get('k')).toBeUndefined()
    expect(await keyv.set('k', 1)).toBe(false)
    expect(await keyv.setMany([{ key: 'k', value: 1 }])).toEqual([false])
    expect(new Set(codes)).toEqual(new Set(['CLOSED']))
    expect(codes.length).toBeGreaterThanOrEqual(3)
  })
})
