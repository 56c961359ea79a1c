/** Tests `count` and `rateLimit` against a cluster on virtual time. */

import { describe, expect, expectTypeOf, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { openLazyClient } from '../../../src/client/cache-client.ts'
import type { Count } from '../../../src/client/operations/counters.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

async function open(
  nodes = 1,
): Promise<{ cluster: TestCluster; cache: Cache; run: <T>(promise: Promise<T>) => Promise<T> }> {
  const cluster = await createTestCluster({ nodes })
  onTestFinished(() => cluster.close())
  return { cluster, cache: await cluster.connect(), run: (promise) => cluster.run(promise) }
}

/** Returns the count with its remaining time to live rounded up to whole seconds. */
const rounded = (count: Count | undefined): unknown =>
  count && { ...count, ttlRemaining: count.ttlRemaining && Math.ceil(count.ttlRemaining / 1000) }

describe('count', () => {
  it('returns the counter value, the remaining time to live, and whether the call created the counter', async () => {
    const { cluster, cache, run } = await open(sized(1, 3))
    const hit = (restartTtl = false): Promise<Count> => run(cache.count('c', 1, { ttl: '60s', restartTtl }))
    expect(rounded(await hit())).toEqual({ value: 1, ttlRemaining: 60, created: true })
    await cluster.time.advance(20_000)
    expect(rounded(await hit())).toEqual({ value: 2, ttlRemaining: 40, created: false })
    expect(rounded(await hit(true))).toEqual({ value: 3, ttlRemaining: 60, created: false })
    await cluster.time.advance(60_000)
    expect(rounded(await hit())).toEqual({ value: 1, ttlRemaining: 60, created: true })
    expect(await run(cache.count('for ever', 0.5, { initial: 1 }))).toEqual({
      value: 1.5,
      ttlRemaining: undefined,
      created: true,
    })
    expect(await run(cache.increment('c'))).toBe(2)
    expect(await run(cache.get('c'))).toBe(2)
  })

  it("creates no counter with when: 'present', and does not decrement below the min option", async () => {
    const { cache, run } = await open()
    const down = (by: number, min?: number): Promise<number | undefined> =>
      run(cache.count('c', by, { when: 'present', ...(min === undefined ? {} : { min }) })).then(
        (count) => count?.value,
      )
    expect(await down(-1, 0)).toBe(undefined)
    expect(await run(cache.has('c'))).toBe(false)
    await run(cache.increment('c', 3))
    expect([await down(-2, 0), await down(-2, 0), await down(-2, 0)]).toEqual([1, 0, 0])
    // If the counter is already below `min`, a decrement changes nothing. An increment ignores `min`.
    expect([await down(-5), await down(-1, 0), await down(2, 0)]).toEqual([-5, -5, -3])
  })

  it('rejects an entry that is not a counter, and invalid options', async () => {
    const { cache, run } = await open()
    await run(cache.set('text', 'x'))
    await expect(run(cache.count('text'))).rejects.toMatchObject({ code: 'WRONG_TYPE', operation: 'count' })
    for (const options of [{ when: 'absent' }, { min: Number.NaN }, { initial: '1' }, { nx: true }])
      await expect(run(cache.count('c', 1, options as never))).rejects.toMatchObject({
        code: 'INVALID_ARGUMENT',
      })
    expect(await run(cache.has('c'))).toBe(false)
  })

  it('can be used in batches and atomic groups', async () => {
    const { cache, run } = await open()
    const batch = await run(
      cache.batch().count('{g}a', 2).rateLimit('{g}r', { limit: 1, window: 1000 }).execute(),
    )
    expect(batch).toMatchObject([
      { ok: true, value: { value: 2 } },
      { ok: true, value: { allowed: true } },
    ])
    const group = cache.atomic().count('{g}a').count('{g}b', -1, { when: 'present' }).delete('{g}a')
    const done = await run(group.execute())
    if (done.ok) expectTypeOf(done.results[0]).toExtend<unknown>()
    expect(done).toEqual({
      ok: true,
      results: [{ value: 3, ttlRemaining: undefined, created: false }, undefined, true],
    })
  })
})

describe('a rate limit in an atomic group', () => {
  const minute = { limit: 2, window: '1m' } as const

  it('lets the group run while the limit is not exceeded, and reports the remaining quota in the results', async () => {
    const { cache, run } = await open(3)
    const group = cache.atomic().rateLimit('{ada}limit', minute).increment('{ada}calls')
    const done = await run(group.execute())
    expect(done).toMatchObject({
      ok: true,
      results: [{ allowed: true, limit: 2, remaining: 1, refused: 0 }, 1],
    })
    expect(await run(cache.rateLimit('{ada}limit', minute))).toMatchObject({ allowed: true, remaining: 0 })
  })

  it('prevents all writes of the group when the limit is exceeded, but counts the refusal', async () => {
    const { cluster, cache, run } = await open(sized(1, 3))
    await run(cache.set('{ada}text', 'old'))
    const attempt = (): ReturnType<typeof group.execute> => run(group.execute())
    const group = cache
      .atomic()
      .set('{ada}text', 'new')
      .rateLimit('{ada}day', { limit: 9, window: '1d' })
      .rateLimit('{ada}minute', { ...minute, blockFor: '80s' })
      .delete('{ada}text')
    await run(cache.rateLimit('{ada}minute', { ...minute, cost: 2 }))
    for (const refused of [1, 2]) {
      const refusedBy = { key: '{ada}minute', allowed: false, limit: 2, remaining: 0, refused }
      expect(await attempt()).toMatchObject({ ok: false, failedCheck: -1, refusedBy })
    }
    expect(await run(cache.get('{ada}text'))).toBe('old')
    const ask = (key: string): Promise<unknown> =>
      run(cache.rateLimit(key, { limit: 9, window: '1d', cost: 0 }))
    expect(await ask('{ada}day')).toMatchObject({ remaining: 9, refused: 0 })
    await cluster.time.advance(79_000)
    expect(await attempt()).toMatchObject({ ok: false, refusedBy: { refused: 1 } })
    await cluster.time.advance(2000)
    expect(await attempt()).toMatchObject({
      ok: true,
      results: [{}, { remaining: 8 }, { remaining: 1 }, true],
    })
  })

  it('only checks the remaining quota if the cost is 0, and counts no refusal', async () => {
    const { cache, run } = await open()
    const ask = cache.atomic().rateLimit('r', { ...minute, cost: 0 })
    expect(await run(ask.execute())).toMatchObject({ ok: true, results: [{ allowed: true, remaining: 2 }] })
    expect(await run(cache.has('r'))).toBe(false)
    await run(cache.rateLimit('r', { ...minute, cost: 2 }))
    await run(cache.rateLimit('r', { ...minute, blockFor: '1h' }))
    for (let i = 0; i < 2; i++)
      expect(await run(ask.execute())).toMatchObject({ ok: false, refusedBy: { refused: 1 } })
  })

  it('counts each refusal once, even if the request is retried after a failover', async () => {
    const { cluster, cache, run } = await open(3)
    await run(cache.rateLimit('r', { ...minute, cost: 2 }))
    const group = cache.atomic().rateLimit('r', minute)
    const work = Array.from({ length: 40 }, () => group.execute({ timeout: '10s' }))
    await cluster.time.advance(1)
    const [first] = cluster.nodes
    if (first !== undefined) cluster.killNode(first)
    const counted = (await run(Promise.all(work))).map((one) => (one.ok ? 0 : one.refusedBy?.refused))
    expect(counted.toSorted((a = 0, b = 0) => a - b)).toEqual(Array.from({ length: 40 }, (_, i) => i + 1))
  })

  it('rejects invalid options, a key with another type of value, and a key that the group also writes', async () => {
    const { cache, run } = await open()
    await run(cache.set('text', 'x'))
    await expect(run(cache.atomic().rateLimit('text', minute).execute())).rejects.toMatchObject({
      code: 'WRONG_TYPE',
    })
    const changed = [
      cache.atomic().set('r', 1).rateLimit('r', minute),
      cache.atomic().rateLimit('r', minute).rateLimit('r', minute),
    ]
    for (const group of changed)
      await expect(run(group.execute())).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    await expect(run(cache.atomic().rateLimit('r', minute).increment('r').execute())).rejects.toMatchObject({
      code: 'WRONG_TYPE',
    })
    for (const options of [undefined, { limit: 1 }, { ...minute, ttl: 1 }])
      expect(() => cache.atomic().rateLimit('r', options as never), JSON.stringify(options)).toThrow(
        expect.objectContaining({ code: 'INVALID_ARGUMENT', operation: 'atomic.rateLimit', key: 'r' }),
      )
    expect(await run(cache.has('r'))).toBe(false)
  })
})

describe('a client that connects in the background', () => {
  it('sends count, rateLimit, getAndTouch and getAndDelete once it has reached the cluster', async () => {
    const { cluster, run } = await open()
    const host = cluster.clientHost('lazy')
    const ports = {
      clock: host,
      scheduler: host,
      random: new SeededRandom(1),
      dialer: cluster.network.dialer(host),
    }
    const nodes = cluster.nodes.map(({ address }) => address)
    const cache: Cache = openLazyClient(ports, resolveSettings({ nodes }))
    const calls = [
      cache.count('c', 2),
      cache.rateLimit('r', { limit: 1, window: 1000 }),
      cache.getAndTouch('none'),
      cache.getAndDelete('none'),
    ]
    expect(await run(Promise.all(calls))).toMatchObject([
      { value: 2 },
      { allowed: true },
      undefined,
      undefined,
    ])
  })
})

describe('rateLimit', () => {
  const minute = { limit: 3, window: '1m' } as const

  it('allows exactly the limit in each window, summed over all processes', async () => {
    const { cluster, run } = await open(sized(1, 3))
    const caches = await Promise.all(Array.from({ length: 4 }, (_, i) => cluster.connect({}, `app-${i}`)))
    for (let window = 0; window < 3; window++) {
      const calls = caches.flatMap((cache) => [cache, cache]).map((cache) => cache.rateLimit('r', minute))
      const results = await run(Promise.all(calls))
      const passed = results.filter(({ allowed }) => allowed)
      expect(passed.map(({ remaining }) => remaining).toSorted()).toEqual([0, 1, 2])
      const refused = results.filter(({ allowed }) => !allowed)
      expect(refused.map((one) => one.refused).toSorted()).toEqual([1, 2, 3, 4, 5])
      for (const { retryAfterMs, remaining, limit } of refused) {
        expect([remaining, limit]).toEqual([0, 3])
        expect(retryAfterMs).toBeGreaterThan(59_000)
        expect(retryAfterMs).toBeLessThanOrEqual(60_000)
      }
      await cluster.time.advance(60_000)
    }
  })

  it('enforces the limit across a failover in the middle of a window', async () => {
    const { cluster, cache, run } = await open(3)
    const limit = { limit: 100, window: '10m', timeout: '10s' } as const
    let passed = 0
    const work = Array.from({ length: 150 }, async () => {
      if ((await cache.rateLimit('r', limit)).allowed) passed++
    })
    await cluster.time.advance(1)
    const [first] = cluster.nodes
    if (first !== undefined) cluster.killNode(first)
    await run(Promise.all(work))
    const more = Array.from({ length: 50 }, () => cache.rateLimit('r', limit))
    for (const { allowed } of await run(Promise.all(more))) if (allowed) passed++
    expect(passed).toBe(100)
  })

  it('blocks the key for blockFor after the limit is exceeded, and reports when the block ends', async () => {
    const { cluster, cache, run } = await open()
    const call = (cost = 1): ReturnType<Cache['rateLimit']> =>
      run(cache.rateLimit('r', { ...minute, cost, blockFor: '5m' }))
    expect(await call(3)).toMatchObject({ allowed: true, remaining: 0, retryAfterMs: 0, refused: 0 })
    const refused = await call()
    expect(refused).toMatchObject({ allowed: false, retryAfterMs: 300_000, refused: 1 })
    expect(refused.resetAt).toBe(cluster.time.wallMs() + 300_000)
    await cluster.time.advance(100_000)
    expect(await call()).toMatchObject({ allowed: false, refused: 1 })
    await cluster.time.advance(200_000)
    expect(await call()).toMatchObject({ allowed: true, remaining: 2 })
    expect(await run(cache.delete('r'))).toBe(true)
    expect(await call(0)).toMatchObject({ allowed: true, remaining: 3 })
    expect(await run(cache.has('r'))).toBe(false)
  })

  it('refuses a call of cost 0 once the limit is used up, without counting it or beginning a block', async () => {
    const { cluster, cache, run } = await open()
    const call = (cost: number): Promise<unknown> =>
      run(cache.rateLimit('r', { ...minute, cost, blockFor: '5m' }))
    await call(2)
    expect(await call(0)).toMatchObject({ allowed: true, remaining: 1 })
    await call(1)
    expect(await call(0)).toMatchObject({ allowed: false, remaining: 0, refused: 0 })
    await cluster.time.advance('1m')
    expect(await call(0)).toMatchObject({ allowed: true, remaining: 3 })
  })

  it('allows or denies calls according to whenUnavailable while the cluster is down', async () => {
    const { cluster, cache, run } = await open()
    for (const node of cluster.nodes) cluster.killNode(node)
    const call = (whenUnavailable?: 'allow' | 'deny' | 'throw'): Promise<unknown> =>
      run(cache.rateLimit('r', { ...minute, ...(whenUnavailable && { whenUnavailable }) }))
    expect(await call('allow')).toMatchObject({ allowed: true, remaining: 2, retryAfterMs: 0 })
    expect(await call('deny')).toMatchObject({ allowed: false, remaining: 0, retryAfterMs: 60_000 })
    await expect(call()).rejects.toMatchObject({ operation: 'rateLimit', key: 'r', outcome: 'none' })
    const wrong = run(cache.rateLimit('r', { ...minute, cost: 9, whenUnavailable: 'allow' }))
    await expect(wrong).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
  })

  it('rejects invalid options, and a key that holds another type of value', async () => {
    const { cache, run } = await open()
    await run(cache.set('text', 'x'))
    await expect(run(cache.rateLimit('text', minute))).rejects.toMatchObject({ code: 'WRONG_TYPE' })
    for (const options of [
      undefined,
      {},
      { limit: 0, window: '1m' },
      { limit: 1.5, window: '1m' },
      { limit: 1, window: 0 },
      { limit: 1, window: '1m', cost: -1 },
      { limit: 1, window: '1m', algorithm: 'leaky' },
      { limit: 1, window: '1m', whenUnavailable: 'open' },
      { limit: 1, windowMs: 5 },
    ])
      await expect(
        run(cache.rateLimit('r', options as never)),
        JSON.stringify(options),
      ).rejects.toMatchObject({
        code: 'INVALID_ARGUMENT',
        operation: 'rateLimit',
      })
  })
})

describe('several rate limits on one key', () => {
  it.each([
    { limit: 100, window: '100ms' },
    { limit: 100, window: '1h', algorithm: 'token-bucket' },
  ] as const)('a limit of 5 per hour is counted separately from the limit %j', async (general) => {
    const { cluster, cache, run } = await open()
    let passed = 0
    for (let i = 0; i < 20; i++, await cluster.time.advance(60)) {
      expect((await run(cache.rateLimit('k', general))).allowed).toBe(true)
      if ((await run(cache.rateLimit('k', { limit: 5, window: '1h' }))).allowed) passed++
    }
    expect(passed).toBe(5)
  })

  it('a key holds at most 16 unexpired rate limits', async () => {
    const { cluster, cache, run } = await open()
    for (let i = 0; i < 16; i++) await run(cache.rateLimit('k', { limit: 1, window: 5000 * (i + 1) }))
    const further = () => run(cache.rateLimit('k', { limit: 1, window: '1h' }))
    await expect(further()).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    await cluster.time.advance(5000)
    expect((await further()).allowed).toBe(true)
  })
})
