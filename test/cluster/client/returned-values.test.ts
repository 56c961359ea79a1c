/** Tests `getAndDelete` and `getAndTouch` against a cluster on virtual time. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'

async function open(
  nodes = 1,
  options: ConnectOptions = {},
): Promise<{ cluster: TestCluster; cache: Cache; run: <T>(promise: Promise<T>) => Promise<T> }> {
  const cluster = await createTestCluster({ nodes })
  onTestFinished(() => cluster.close())
  return { cluster, cache: await cluster.connect(options), run: (promise) => cluster.run(promise) }
}

/** An incompressible value that is too large for a single frame. */
const LARGE = Uint8Array.from({ length: 200_000 }, (_, i) => (i * i * 31 + (i >> 8)) >>> 3)

describe('getAndDelete', () => {
  it('returns the value and removes the entry, for values of every type', async () => {
    const { cache, run } = await open(3)
    const values = [1, 'text', { a: [new Date(5)] }, null, new Uint8Array([1, 2]), LARGE, 'x'.repeat(5000)]
    for (const value of values) {
      await run(cache.set('k', value))
      expect(await run(cache.getAndDelete('k'))).toEqual(value)
      expect(await run(cache.has('k'))).toBe(false)
      expect(await run(cache.getAndDelete('k'))).toBe(undefined)
    }
    await run(cache.increment('count', 7))
    expect(await run(cache.getAndDelete('count'))).toBe(7)
  })

  it.each([
    ['small', 'code'],
    ['large', LARGE],
  ])('returns a %s value to only one of several concurrent callers', async (_, value) => {
    const { cluster, run } = await open(3)
    const caches = await Promise.all(
      Array.from({ length: 4 }, (_, i) => cluster.connect({ timeout: '20s' }, `app-${i}`)),
    )
    await run((caches[0] as Cache).set('k', value))
    const found = await run(Promise.all(caches.map((cache) => cache.getAndDelete('k'))))
    expect(found.filter((one) => one !== undefined)).toEqual([value])
  })

  it('does not return a stale entry, and removes it', async () => {
    const { cluster, cache, run } = await open()
    await run(cache.set('k', 'v', { ttl: 100, grace: '1h' }))
    await cluster.time.advance(200)
    expect(await run(cache.getAndDelete('k'))).toBe(undefined)
    expect(await run(cache.get('k', { allowStale: true }))).toBe(undefined)
  })

  it('removes the entry from the near caches of all clients', async () => {
    const { cluster, cache, run } = await open(1, { nearCache: true })
    const other = await cluster.connect({ nearCache: true }, 'other')
    await run(cache.set('k', 'v'))
    expect([await run(cache.get('k')), await run(other.get('k'))]).toEqual(['v', 'v'])
    expect([cache.peek('k'), other.peek('k')]).toEqual(['v', 'v'])
    expect(await run(cache.getAndDelete('k'))).toBe('v')
    await cluster.time.advance(50)
    expect([cache.peek('k'), other.peek('k')]).toEqual([undefined, undefined])
  })
})

describe('getAndTouch', () => {
  it.each([
    ['small', 'v'],
    ['large', LARGE],
  ])('returns a %s value and changes its time to live', async (_, value) => {
    const { cluster, cache, run } = await open(3)
    await run(cache.set('k', value, { ttl: '10s' }))
    await cluster.time.advance(4000)
    expect(await run(cache.getAndTouch('k'))).toEqual(value)
    expect(await run(cache.ttl('k'))).toBeGreaterThan(9000)
    expect(await run(cache.getAndTouch('k', { ttl: '1m' }))).toEqual(value)
    expect(await run(cache.ttl('k'))).toBeGreaterThan(59_000)
    expect(await run(cache.getAndTouch('k', { ttl: 'never' }))).toEqual(value)
    expect(await run(cache.ttl('k'))).toBe(Number.POSITIVE_INFINITY)
    expect(await run(cache.getAndTouch('other', { ttl: '1m' }))).toBe(undefined)
    expect(await run(cache.has('other'))).toBe(false)
  })
})

describe('getAndDelete and getAndTouch', () => {
  it('return their values inside a batch and inside an atomic group', async () => {
    const { cache, run } = await open(3)
    await run(cache.mset({ '{g}a': 1, '{g}b': { x: 1 } }))
    expect(
      await run(cache.batch().getAndTouch('{g}b', { ttl: '1m' }).getAndDelete('{g}c').execute()),
    ).toEqual([
      { ok: true, value: { x: 1 } },
      { ok: true, value: undefined },
    ])
    const group = cache
      .atomic()
      .check('{g}a', 'present')
      .getAndDelete('{g}a')
      .getAndDelete('{g}a')
      .set('{g}a', 'new', { ttl: '1h' })
      .getAndTouch('{g}a', { ttl: '2h' })
      .increment('{g}n', 5)
      .getAndTouch('{g}n', { ttl: '2h' })
      .getAndDelete('{g}b')
    const done = await run(group.execute())
    expect(done).toMatchObject({ ok: true })
    if (done.ok) expect(done.results.toSpliced(2, 1)).toEqual([1, undefined, 'new', 5, 5, { x: 1 }])
    expect(await run(cache.mget(['{g}a', '{g}b', '{g}n']))).toEqual(['new', undefined, 5])
    expect(await run(cache.ttl('{g}a'))).toBeGreaterThan(7_100_000)
    expect(await run(cache.ttl('{g}n'))).toBeGreaterThan(7_100_000)
  })

  it('make an atomic group fail without changes if the value to return is too large', async () => {
    const { cache, run } = await open()
    await run(cache.set('{g}large', LARGE))
    const group = cache.atomic().set('{g}a', 1).getAndDelete('{g}large').execute()
    await expect(run(group)).rejects.toMatchObject({ code: 'VALUE_TOO_LARGE' })
    expect(await run(cache.has('{g}a'))).toBe(false)
    expect(await run(cache.has('{g}large'))).toBe(true)
  })
})
