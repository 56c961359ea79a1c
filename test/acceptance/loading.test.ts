import { describe, expect, it, vi } from 'vitest'
import { numbered, virtual } from './clusters.ts'

describe('getOrSet', () => {
  it(
    'loads a missing entry only once for all callers in all processes',
    virtual({}, async ({ cache, other, sleep }) => {
      const query = vi.fn(() => sleep(5000).then(() => 'report'))
      const callers = [cache, other].flatMap((client) =>
        Array.from({ length: 50 }, () => client.getOrSet('report', query, { ttl: '1m' })),
      )
      expect(await Promise.all(callers)).toEqual(Array(100).fill('report'))
      expect(await other.get('report')).toBe('report')
      expect(query).toHaveBeenCalledTimes(1)
    }),
  )

  it(
    'caches nothing if the loader finds no value',
    virtual({}, async ({ cache }) => {
      expect(await cache.getOrSet('book:0', () => undefined)).toBeUndefined()
      expect(await cache.has('book:0')).toBe(false)
      expect(await cache.getOrSet('book:0', () => 'Emma')).toBe('Emma')
    }),
  )

  it(
    'misses only on the first of many reads of a key',
    virtual({ nodes: 1 }, async ({ cache }) => {
      const read = () => cache.getOrSet('book:1', () => 'Emma', { ttl: '1h' })
      for (let round = 0; round < 1100; round++) await read()
      expect((await cache.stats()).hitRate).toBeGreaterThan(0.999)
    }),
  )
})

describe('an entry that is about to expire', () => {
  it(
    'is refreshed in the background while callers still get the current value',
    virtual({ nodes: 1 }, async ({ cache, sleep }) => {
      let edition = 0
      const read = () =>
        cache.getOrSet('news', () => sleep(200).then(() => ++edition), { ttl: '10s', refreshAhead: 0.25 })
      expect(await read()).toBe(1)
      await sleep(6000)
      expect(await read()).toBe(1)
      await sleep(2000)
      expect(await read()).toBe(1)
      await sleep(500)
      expect(await read()).toBe(2)
    }),
  )

  it(
    'is reloaded at a random time before its expiry, so that no caller finds it missing',
    virtual({ nodes: 1 }, async ({ cache, sleep }) => {
      let edition = 0
      const load = () => sleep(500).then(() => ++edition)
      const read = () => cache.getOrSet('news', load, { ttl: '10s', earlyExpiration: 2 })
      await read()
      while ((await read()) === 1) {
        await sleep(50)
        expect(await cache.has('news')).toBe(true)
      }
      expect(edition).toBe(2)
    }),
  )
})

describe('an expired entry with a grace period', () => {
  const options = { ttl: '1s', grace: '1m', softTimeout: '20ms' }

  it(
    'is still served while a slow loader computes the new value',
    virtual({ nodes: 1 }, async ({ cache, sleep }) => {
      await cache.getOrSet('news', () => 'old', options)
      await sleep(1500)
      expect(await cache.getOrSet('news', () => sleep(800).then(() => 'new'), options)).toBe('old')
      await sleep(1000)
      expect(await cache.get('news')).toBe('new')
    }),
  )

  it(
    'is still served when loads fail, and repeated failures open the circuit breaker',
    virtual({ client: { circuitBreaker: { failures: 2, retryAfter: '3s' } } }, async ({ cache, sleep }) => {
      await cache.getOrSet('news', () => 'old', options)
      await sleep(1500)
      const reported = vi.fn()
      cache.on('loaderError', reported)
      const failing = vi.fn(() => Promise.reject(new Error('no database')))
      expect(await cache.getOrSet('news', failing, options)).toBe('old')
      for (const key of numbered('page', 5)) await expect(cache.getOrSet(key, failing)).rejects.toThrow()
      expect(failing).toHaveBeenCalledTimes(2)
      expect(reported.mock.calls).toMatchObject([[{ key: 'news' }]])
      await sleep(4000)
      expect(await cache.getOrSet('page:0', () => 'back')).toBe('back')
    }),
  )
})
