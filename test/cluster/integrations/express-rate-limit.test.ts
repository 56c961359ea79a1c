import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { RingcacheRateLimitStore } from '../../../src/integrations/express-rate-limit.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const WINDOW_MS = 60_000
const open = shareCluster()

function storeOn(cache: Cache | { embedded: true }, prefix = 'limit:'): RingcacheRateLimitStore {
  const store = new RingcacheRateLimitStore({ cache, prefix })
  store.init({ windowMs: WINDOW_MS })
  return store
}

describe('RingcacheRateLimitStore', () => {
  it('returns a distinct total for each concurrent hit from two clients', async () => {
    const { cache, connect, run } = await open()
    const stores = [storeOn(cache), storeOn(await connect())]
    const hits = stores.flatMap((store) => Array.from({ length: 20 }, () => store.increment('ada')))
    const totals = (await run(Promise.all(hits))).map(({ totalHits }) => totalHits)
    expect(totals.sort((a, b) => a - b)).toEqual(Array.from({ length: 40 }, (_, index) => index + 1))
  })

  it('ends a rate-limit window when windowMs has passed since the first hit, and reports that time as resetTime', async () => {
    const { cache, run, time } = await open()
    const store = storeOn(cache)
    await run(store.increment('ada'))
    await time.advance(WINDOW_MS - 1000)
    const beforeMs = Date.now()
    const answers = [await run(store.increment('ada')), await run(store.get('ada'))]
    for (const hits of answers) {
      expect(hits?.totalHits).toBe(2)
      expect(hits?.resetTime?.getTime()).toBeGreaterThanOrEqual(beforeMs + 900)
      expect(hits?.resetTime?.getTime()).toBeLessThanOrEqual(Date.now() + 1100)
    }
    await time.advance(1001)
    expect(await run(store.get('ada'))).toBeUndefined()
    expect((await run(store.increment('ada'))).totalHits).toBe(1)
  })

  it('does not decrement below 0, and does not create a counter when decrementing', async () => {
    const { cache, run } = await open()
    const store = storeOn(cache)
    await run(store.decrement('ada'))
    expect(await run(store.get('ada'))).toBeUndefined()
    await run(store.increment('ada'))
    await run(Promise.all([store.decrement('ada'), store.decrement('ada')]))
    expect((await run(store.increment('ada'))).totalHits).toBe(1)
  })

  it('resets one key or all its keys, without affecting limiters with another prefix', async () => {
    const { cache, run } = await open()
    const [store, other] = [storeOn(cache, 'a*:'), storeOn(cache, 'ab:')]
    await run(Promise.all([store.increment('ada'), store.increment('bob'), other.increment('ada')]))
    await run(store.resetKey('ada'))
    expect((await run(cache.keys())).sort()).toEqual(['a*:bob', 'ab:ada'])
    await run(store.resetAll())
    await store.shutdown()
    expect(await run(cache.keys())).toEqual(['ab:ada'])
  })

  it('counts very long keys separately when it opens its own cache', async () => {
    const store = storeOn({ ...PATIENT, embedded: true })
    const long = 'k'.repeat(5000)
    const totals = []
    for (const end of ['a', 'b', 'a']) totals.push((await store.increment(long + end)).totalHits)
    expect(totals).toEqual([1, 1, 2])
    await store.shutdown()
  })

  it('rejects increment when the cache is closed, but ignores the failure of decrement', async () => {
    const store = storeOn({ ...PATIENT, embedded: true })
    await store.shutdown()
    await expect(store.increment('ada')).rejects.toMatchObject({ code: 'CLOSED' })
    await expect(store.decrement('ada')).resolves.toBeUndefined()
  })

  it('rejects missing or invalid options with errors that explain the problem', async () => {
    const cache = { embedded: true }
    const create = (options: object) => () => new RingcacheRateLimitStore(options as never)
    expect(create({ prefix: 'a:' })).toThrow('needs the option cache')
    expect(create({ cache })).toThrow('needs a prefix')
    expect(create({ cache: Promise.resolve(), prefix: 'a:' })).toThrow('not a promise')
    expect(create({ cache, prefix: 'a:', windowMs: 1 })).toThrow('has no option "windowMs"')
    const store = create({ cache, prefix: 'a:' })()
    expect(() => store.init({ windowMs: 0 })).toThrow('windowMs is 0')
    await expect(store.increment('ada')).rejects.toThrow('has no window')
  })
})
