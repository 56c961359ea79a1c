/**
 * Tests that a call with many keys (a "long call") delays neither short calls on its keys nor invalidations, and still
 * takes effect in the order in which the calls were made.
 */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { SetOptions } from '../../../src/client/options/client-options.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { memoryStore } from '../../../src/testing/index.ts'
import { Warmer, type WarmerOptions } from '../../../src/warming/index.ts'
import { keysOf } from '../harness/scripted-cluster.ts'
import { ROUND_TRIP_MS, timedCluster } from '../harness/timed-calls.ts'

/** Enough keys that a call with all of them takes a dozen round trips, at 1,024 operations in flight. */
const KEYS = keysOf(12_000)
const LAST = KEYS.at(-1) as string
const LARGE = Buffer.alloc(1_100_000)

async function start(regions: object[] = []) {
  const started = await timedCluster(
    { regions: [{ name: 'default' }, ...regions] as never },
    { maxPending: 2100 },
  )
  const { cluster, connect } = started
  return { ...started, other: await connect('other'), run: <T>(call: Promise<T>) => cluster.run(call) }
}

const mset = (cache: Cache, value: unknown, options?: SetOptions) =>
  cache.mset(
    KEYS.map((key) => [key, value] as const),
    options as object,
  )

function batch(cache: Cache, add: (steps: ReturnType<Cache['batch']>, key: string) => void) {
  const steps = cache.batch()
  for (const key of KEYS) add(steps, key)
  return steps.execute()
}

describe('a single-key call during a long multi-key call', () => {
  it.each<[string, (cache: Cache) => Promise<unknown>, unknown]>([
    ['mset', (cache) => mset(cache, 'new'), 'new'],
    ['mset of a map', (cache) => cache.mset(new Map(KEYS.map((key) => [key, 'new']))), 'new'],
    ['mdelete', (cache) => cache.mdelete(KEYS), undefined],
    ['batch', (cache) => batch(cache, (steps, key) => steps.set(key, 'new')), 'new'],
    ['mget', (cache) => cache.mget(KEYS).then((values) => expect(values.at(-1)).toBe('old')), 'old'],
  ])('waits only until the long call has processed the same key (%s)', async (_, long, expected) => {
    const { cache, timed, run } = await start()
    await run(cache.set(LAST, 'old'))
    const [whole, read, write] = await run(
      Promise.all([timed(long(cache)), timed(cache.get(LAST)), timed(cache.set(LAST, 'later'))]),
    )
    expect([whole.error, read.value, await run(cache.get(LAST))]).toEqual([undefined, expected, 'later'])
    expect(whole.ms).toBeGreaterThan(5 * ROUND_TRIP_MS)
    expect(Math.max(read.ms, write.ms)).toBeLessThanOrEqual(2 * ROUND_TRIP_MS)
  })

  it.each<[string, (cache: Cache, options: WarmerOptions) => Promise<unknown>]>([
    [
      'cache warming',
      (cache, options) =>
        new Warmer(cache, options).warm(KEYS, { key: (key) => key, ttl: '1h', concurrency: 1 }),
    ],
    ['an import from an iterator', (cache) => cache.mset(KEYS.map((key) => [key, 1] as const).values())],
  ])('does not wait for %s to finish', async (_, long) => {
    const { cluster, cache, timed, run } = await start()
    const running = timed(long(cache, { host: cluster.clientHost('warmer') }))
    for (const key of [KEYS[0] as string, LAST]) {
      const [write, read] = await run(Promise.all([timed(cache.set(key, 'later')), timed(cache.get(key))]))
      expect(read.value).toBe('later')
      expect(Math.max(read.ms, write.ms)).toBeLessThanOrEqual(2 * ROUND_TRIP_MS)
    }
    const whole = await run(running)
    expect(whole.error).toBeUndefined()
    expect(whole.ms).toBeGreaterThan(5 * ROUND_TRIP_MS)
  })

  it.each(['behind', 'through'])(
    'does not wait for an mset in a write-%s region to finish',
    async (write) => {
      const { cache, timed, run } = await start([{ name: 'rows', write }])
      const store = memoryStore()
      const rows = cache.region('rows', { store })
      const keys = KEYS.slice(-6000)
      const writing = timed(rows.mset(keys.map((key) => [key, 'new'] as const)))
      const [whole, read] = await run(Promise.all([writing, timed(rows.get(LAST)), rows.set(LAST, 'later')]))
      await run(rows.flush())
      expect([read.value, store.rows.get(LAST), store.rows.size]).toEqual(['new', 'later', keys.length])
      expect(read.ms).toBeLessThan(whole.ms / 2)
    },
  )

  it('reads the value that the long call writes, and not the old value from the near cache', async () => {
    const { cluster, cache } = await timedCluster({}, { nearCache: true })
    await cluster.run(cache.set(LAST, 'old').then(() => cache.get('other')))
    await cluster.time.advance(500)
    const reading = cache.mget([...keysOf(1100, 'read'), LAST])
    const writing = cache.mset([...keysOf(18_000, 'more'), ...KEYS].map((key) => [key, 'new'] as const))
    expect((await cluster.run(reading)).at(-1)).toBe('old')
    expect(await cluster.run(cache.get(LAST))).toBe('new')
    await cluster.run(writing)
  })

  it("does not change the order of the long call's results", async () => {
    const { cache, run } = await start()
    const [outcomes] = await run(Promise.all([mset(cache, 1), cache.has(LAST)]))
    expect([...outcomes.keys()]).toEqual(KEYS)
    expect(outcomes.get(LAST)).toEqual((await run(cache.getEntry(LAST)))?.version)
    expect((await run(Promise.all([cache.mdelete(KEYS), cache.has(LAST)])))[0]).toBe(KEYS.length)
  })

  it('does not cause an invalid long call to be partly executed', async () => {
    const { cache, run, timed } = await start()
    await run(cache.set(LAST, 'old'))
    const [{ error }, found] = await run(Promise.all([timed(cache.mdelete([...KEYS, ''])), cache.get(LAST)]))
    expect([error?.code, found]).toEqual(['INVALID_ARGUMENT', 'old'])
  })
})

describe('an invalidation that matches no entry of a long mset', () => {
  it.each<[string, (cache: Cache) => Promise<unknown>]>([
    ['invalidateTags', (cache) => cache.invalidateTags('ada')],
    ['invalidate with a key pattern', (cache) => cache.invalidate('pattern', 'cart:*')],
  ])('does not wait for the mset, and is not repeated when the mset ends (%s)', async (_, invalidate) => {
    const { cache, other, timed, run } = await start()
    await run(other.set('cart:ada', 'old', { tags: 'ada' }))
    const writing = timed(mset(cache, 1, { tags: 'products' }))
    const { ms } = await run(timed(invalidate(cache)))
    expect(await run(other.get('cart:ada'))).toBeUndefined()
    await run(other.set('cart:ada', 'new', { tags: 'ada' }))
    expect(ms).toBeLessThan((await run(writing)).ms / 2)
    expect(await run(other.mget(['cart:ada', LAST]))).toEqual(['new', 1])
  })

  it("causes a miss when the mset's entries are read with the invalidated tag in the tags option", async () => {
    const { cache, other, run } = await start()
    await run(other.invalidateTags('older'))
    const writing = mset(cache, 1)
    await run(cache.invalidateTags('named'))
    await run(other.set('later', 1))
    await run(writing)
    expect(new Set(await run(other.mget(KEYS, { tags: 'named' })))).toEqual(new Set([undefined]))
    expect(await run(other.mget([LAST, 'later'], { tags: 'older' }))).toEqual([1, 1])
    expect(await run(other.get('later', { tags: 'named' }))).toBe(1)
  })
})

describe.each<[string, (cache: Cache) => Promise<unknown>]>([
  ['invalidateTags', (cache) => cache.invalidateTags('t')],
  ['invalidate with a key pattern', (cache) => cache.invalidate('pattern', 'key:*')],
  ['clear', (cache) => cache.clear()],
])('%s', (_, invalidate) => {
  it('discards the unsent entries of an earlier mset, but keeps later writes from other clients', async () => {
    const { cache, other, run } = await start()
    const keys = keysOf(30_000)
    const [replaced, rewritten] = keys.slice(-2) as [string, string]
    await run(other.set(replaced, 'without the tag'))
    let isDone = false
    const entries = keys.map((key) => [key, 1] as const)
    const writing = cache.mset(entries, { tags: 't' }).finally(() => (isDone = true))
    await run(invalidate(cache))
    await run(other.mset({ [rewritten]: 'new', 'key:other': 'new' }, { tags: 't' }))
    expect(isDone).toBe(false)
    expect([...(await run(writing)).values()].filter((one) => one instanceof CacheError)).toEqual([])
    expect((await run(other.keys())).sort()).toEqual([rewritten, 'key:other'])
  })

  it('also removes the conditional entries of an earlier mset that is still running', async () => {
    const { cache, other, run } = await start()
    const conditional = [LAST, 1, { when: 'absent', tags: 't' }] as const
    const writing = cache.mset([...keysOf(12_000, 'other').map((key) => [key, 1] as const), conditional])
    await run(invalidate(cache))
    expect(await run(cache.get(LAST))).toBeUndefined()
    await run(writing)
    expect(await run(other.get(LAST))).toBeUndefined()
  })

  it('removes a large value whose earlier upload arrives late, but keeps entries that were written later', async () => {
    const { cluster, cache, other, run } = await start()
    await run(cache.set('opens the stream', LARGE))
    const release = cluster.network.hold(({ from, lane }) => from === 'client' && lane === 'bulk')
    const calls = [cache.set('key:large', LARGE, { tags: 't' }), invalidate(cache)]
    await cluster.time.advance(10 * ROUND_TRIP_MS)
    await run(other.set('key:other', 'new', { tags: 't' }))
    release()
    await run(Promise.all(calls))
    expect(await run(other.mget(['key:large', 'key:other']))).toEqual([undefined, 'new'])
  })
})

it('clear removes the counters that an earlier, still running batch creates', async () => {
  const { cache, run } = await start()
  const [results] = await run(
    Promise.all([batch(cache, (steps, key) => steps.increment(key)), cache.clear()]),
  )
  expect(new Set(results.map((one) => one.ok && one.value))).toEqual(new Set([1]))
  expect(await run(cache.keys())).toEqual([])
})

it('a tag invalidation does not wait for a stalled upload of a value that lacks the tag', async () => {
  const { cluster, cache, timed, run } = await start()
  const release = cluster.network.hold(({ from, lane }) => from === 'client' && lane === 'bulk')
  const writing = cache.set('k', LARGE, { tags: 'another' })
  expect((await run(timed(cache.invalidateTags('t')))).ms).toBeLessThan(3 * ROUND_TRIP_MS)
  release()
  await run(writing)
  expect(await run(Promise.all([cache.has('k'), cache.has('k', { tags: 't' })]))).toEqual([true, false])
})
