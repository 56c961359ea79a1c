/** Tests `warm` on a test cluster: which entries it stores or skips, and how a run ends. */

import { describe, expect, it, vi } from 'vitest'
import { z } from 'zod'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { memoryStore } from '../../../src/testing/memory-data-store.ts'
import { Warmer, type WarmOptions, type WarmProgress } from '../../../src/warming/index.ts'
import {
  type ClientOnCluster,
  openOwnCluster,
  shareCluster,
} from '../../support/clients/client-on-cluster.ts'

const open = shareCluster({
  regions: [{}, { name: 'hourly', ttlMs: 3_600_000 }, { name: 'behind', write: 'behind' }],
})
const key = (id: number): string => `k${id}`
const ids = (count: number): number[] => Array.from({ length: count }, (_, id) => id)

function warmerOf({ cluster, cache }: ClientOnCluster, region: Cache = cache): Warmer {
  return new Warmer(region, { host: cluster.clientHost('app') })
}

describe('rows passed to warm()', () => {
  it('are stored from an array, a function and an async iterable', async () => {
    const on = await open()
    async function* stream() {
      yield* [4, 5]
    }
    for (const source of [[0, 1], async () => new Set([2, 3]), stream()]) {
      const result = await on.run(warmerOf(on).warm(source, { key, value: (id) => id * 10 }))
      expect(result).toMatchObject({ stored: 2, skipped: 0, failed: 0, total: 2, complete: true })
    }
    expect(await on.run(on.cache.mget(ids(6).map(key)))).toEqual([0, 10, 20, 30, 40, 50])
  })

  it('never overwrite a value that was written after the source read the row', async () => {
    const on = await open()
    const source = async () => {
      await on.cache.set('k1', 'newer')
      return [0, 1]
    }
    expect(await on.run(warmerOf(on).warm(source, { key }))).toMatchObject({ stored: 1, skipped: 1 })
    expect(await on.run(on.cache.get('k1'))).toBe('newer')
  })

  it('are each counted once as stored, skipped or failed, including duplicates', async () => {
    const on = await open()
    const values = ['a', undefined, () => {}]
    const result = await on.run(warmerOf(on).warm([0, 0, 1, 2], { key, value: (id) => values[id] }))
    expect(result).toMatchObject({ stored: 1, skipped: 2, failed: 1 })
    expect(result.failures).toMatchObject([{ key: 'k2', error: { code: 'SERIALIZATION' } }])
  })

  it.for([{ ttl: '1h' }, {}])(
    'get jittered expiry times and their tags, with the options %o',
    async (options) => {
      const on = await open()
      const region = on.cache.region('ttl' in options ? 'default' : 'hourly')
      await on.run(warmerOf(on, region).warm(ids(100), { key, tags: (id) => `t${id}`, ...options }))
      const left = (await on.run(Promise.all(ids(100).map((id) => region.ttl(key(id)))))).map(Number)
      expect(new Set(left).size).toBeGreaterThan(80)
      expect(left.every((ms) => ms > 3_230_000 && ms <= 3_600_000)).toBe(true)
      await on.run(region.invalidateTags('t7'))
      expect(await on.run(region.mget(['k7', 'k8']))).toEqual([undefined, 8])
    },
  )

  it('are stored without waiting for a full batch if the source is slow', async () => {
    const on = await open()
    async function* slow() {
      yield 1
      await sleep(on.time, 200)
      expect(await on.cache.get('k1')).toBe(1)
    }
    expect(await on.run(warmerOf(on).warm(slow, { key }))).toMatchObject({ stored: 1 })
  })

  it('are all stored although a machine fails meanwhile', async () => {
    const on = await openOwnCluster({ timeout: '100ms' })
    on.time.after(300, () => on.cluster.killNode(on.cluster.nodes[2] as never, { what: 'power' }))
    const result = await on.run(warmerOf(on).warm(ids(200), { key, rate: 200 }))
    expect(result.stored + result.skipped).toBe(200)
    expect(await on.run(on.cache.mget(ids(200).map(key)))).toEqual(ids(200))
  })
})

describe('keys passed to warm()', () => {
  it('are loaded in batches, skipping cached keys unless refresh is set', async () => {
    const on = await open()
    await on.run(on.cache.set('k0', 'old'))
    const load = vi.fn((keys: readonly string[]) => keys.map((one) => (one === 'k3' ? undefined : one)))
    expect(await on.run(warmerOf(on).warm(ids(4), { key, load }))).toMatchObject({ stored: 2, skipped: 2 })
    expect(load.mock.calls.map(([keys]) => [...keys].sort())).toEqual([['k1', 'k2', 'k3']])
    expect(await on.run(warmerOf(on).warm(['k0'], { load, refresh: true }))).toMatchObject({ stored: 1 })
    expect(await on.run(on.cache.get('k0'))).toBe('k0')
  })

  it('count as failed if the loader returns an Error for them, and the run goes on', async () => {
    const on = await open()
    const error = new Error('no access')
    const load = (keys: readonly string[]) => keys.map((one) => (one === 'k0' ? error : one))
    expect(await on.run(warmerOf(on).warm(['k0', 'k1'], { load }))).toMatchObject({
      stored: 1,
      failures: [{ key: 'k0', error }],
    })
    expect(await on.run(on.cache.keys())).toEqual(['k1'])
  })

  it('count as stored only after the write has succeeded, even in a region with returnEarly', async () => {
    const on = await open()
    const load = async (keys: readonly string[]) => {
      await on.cache.delete('k1')
      return new Map(keys.map((one) => [one, 'old']))
    }
    const region = on.cache.region('default', { store: { load }, returnEarly: true })
    expect(await on.run(warmerOf(on, region).warm(['k1']))).toMatchObject({ stored: 0, skipped: 1 })
  })

  it.for([false, true])(
    'are skipped if they are written, deleted or invalidated during the load (refresh: %s)',
    async (refresh) => {
      const on = await open()
      const other = await on.connect()
      const changes = { k0: () => other.set('k0', 'newer'), k1: () => other.delete('k1') }
      const load = async (keys: readonly string[]) => {
        await Promise.all(keys.includes('k3') ? [other.invalidateTags('t')] : [changes.k0(), changes.k1()])
        return keys.map(() => 'old')
      }
      const warmer = warmerOf(on)
      expect(await on.run(warmer.warm(['k0', 'k1', 'k2'], { load, refresh }))).toMatchObject({
        stored: 1,
        skipped: 2,
      })
      expect(await on.run(warmer.warm(['k3'], { load, refresh, tags: 't' }))).toMatchObject({ skipped: 1 })
      expect(await on.run(other.mget(ids(4).map(key)))).toEqual(['newer', undefined, 'old', undefined])
    },
  )

  it('are only read from the cache if there is no loader', async () => {
    const on = await open()
    await on.run(on.cache.set('k0', 0))
    expect(await on.run(warmerOf(on).warm(['k0', 'k1']))).toMatchObject({ stored: 1, skipped: 1 })
  })
})

describe('invalid rows passed to warm()', () => {
  it.for(['rows', 'loader', 'store'] as const)(
    'are counted as failed without stopping the run (values from %s)',
    async (way) => {
      const on = await open()
      on.cache.on('loaderError', () => {})
      const values = new Map<string, unknown>(ids(20).map((id) => [key(id), { name: 'good' }]))
      const long = 'k'.repeat(70_000)
      values.set('k1', { name: null }).set('k7', { name: 'good', more: Symbol() }).set('', {}).set(long, {})
      const load = async () => values
      const schema = z.looseObject({ name: z.string() })
      const region = on.cache.region('hourly', { schema, ...(way === 'store' && { store: { load } }) })
      const options = {
        rows: { key: String, value: (one: string) => values.get(one) },
        loader: { load },
        store: {},
      }
      const result = await on.run(warmerOf(on, region).warm(values.keys(), { batchSize: 5, ...options[way] }))
      expect(result).toMatchObject({ stored: 18, skipped: 0, failed: 4, complete: true })
      expect(result.failures.map((one) => one.key).sort()).toEqual(['', 'k1', 'k7', long])
      expect(await on.run(region.keys())).toHaveLength(18)
    },
  )

  it('are counted as failed if their tags are invalid', async () => {
    const on = await open()
    const result = await on.run(warmerOf(on).warm(ids(3), { key, tags: (id) => (id === 1 ? '' : 't') }))
    expect(result).toMatchObject({ stored: 2, failed: 1, failures: [{ key: 'k1' }] })
  })

  it('do not fail the other keys of the same query if the store cannot decode a row', async () => {
    const on = await open()
    const load = async (keys: readonly string[]) => {
      const bad = keys.find((one) => one.endsWith('3'))
      if (bad !== undefined) throw new CacheError('SERIALIZATION', 'the row is not valid', { key: bad })
      return new Map(keys.map((one) => [one, 1]))
    }
    const region = on.cache.region('hourly', { store: { load } })
    expect(await on.run(warmerOf(on, region).warm(ids(100).map(key)))).toMatchObject({
      stored: 90,
      failed: 10,
    })
  })
})

describe('warming a region with a backing store', () => {
  it.for([
    [{}, {}, 0.1],
    [{ ttlJitter: 0.3 }, {}, 0.3],
    [{ ttlJitter: 0.3 }, { ttlJitter: 0.5 }, 0.5],
  ] as const)(
    'adds jitter to the expiry times (region options: %o, call options: %o)',
    async ([ofRegion, ofCall, share]) => {
      const on = await open()
      const keys = ids(100).map(key)
      const store = memoryStore(Object.fromEntries(keys.map((one) => [one, 1])))
      const region = on.cache.region('hourly', { store, ...ofRegion })
      await on.run(warmerOf(on, region).warm(keys, ofCall))
      const left = (await on.run(Promise.all(keys.map((one) => region.ttl(one))))).map(Number)
      expect(1 - Math.min(...left) / 3_600_000).toBeCloseTo(share, 1)
    },
  )

  it('reloads cached keys if `refresh` is set, except keys with a pending write to the store', async () => {
    const on = await open()
    const rows = new Map(ids(4).map((id) => [key(id), 'old']))
    const store = { load: async () => new Map(rows), write: () => Promise.reject(new Error('away')) }
    on.cache.on('storeError', () => {})
    const region = on.cache.region('behind', { store })
    await on.run(region.mget(ids(4).map(key)))
    await on.run(Promise.all([region.set('k2', 'pending'), region.delete('k3')]))
    rows.set('k0', 'new').delete('k1')
    await on.run(warmerOf(on, region).warm(ids(4).map(key), { refresh: true }))
    expect(await on.run(region.mget(ids(4).map(key)))).toEqual(['new', undefined, 'pending', undefined])
    store.write = async () => undefined as never
    await on.run(region.flush())
  })

  it('fails with STORAGE_FAILED if the store is unavailable', async () => {
    const on = await open()
    const region = on.cache.region('hourly', { store: { load: () => Promise.reject(new Error('away')) } })
    expect(await on.failure(warmerOf(on, region).warm(['k']))).toMatchObject({ code: 'STORAGE_FAILED' })
  })
})

describe('a warming run', () => {
  it('keeps to its rate, and reports the time left', async () => {
    const on = await open()
    const seen: WarmProgress[] = []
    await on.run(
      warmerOf(on).warm(ids(300), { key, ttl: '1h', rate: 100, onProgress: (one) => seen.push(one) }),
    )
    expect(seen.map(({ complete }) => complete)).toEqual([false, false, true])
    expect(seen[0]).toMatchObject({ stored: 100, total: 300, perSecond: 100, remainingMs: 2000 })
  })

  it('reads ahead in its source only as far as its concurrent batches need', async () => {
    const on = await open()
    let [read, loaded, ahead, loading, loadingMax] = [0, 0, 0, 0, 0]
    function* source() {
      for (; read < 200; read++) {
        ahead = Math.max(ahead, read - loaded)
        yield key(read)
      }
    }
    const load = async (keys: readonly string[]) => {
      loadingMax = Math.max(loadingMax, ++loading)
      await sleep(on.time, 100)
      loading--
      loaded += keys.length
      return keys
    }
    await on.run(warmerOf(on).warm(source, { load, batchSize: 10, concurrency: 2 }))
    expect([loaded, loadingMax]).toEqual([200, 2])
    expect(ahead).toBeLessThan(30)
  })

  it.for(['INVALID_ARGUMENT', 'UNSUPPORTED'] as const)(
    'stops when a write to the region fails with %s',
    async (code) => {
      const on = await open()
      const refusal = new CacheError(code, 'this region takes no plain set')
      const failure = new CacheError(code, 'mset failed', { results: new Map([['k0', refusal]]) })
      const mset = vi.spyOn(on.cache, 'mset').mockRejectedValue(failure)
      let isClosed = false
      function* endless() {
        try {
          for (let id = 0; ; id++) yield id
        } finally {
          isClosed = true
        }
      }
      expect(await on.failure(warmerOf(on).warm(endless, { key }))).toBe(refusal)
      await on.time.advance(1)
      expect([mset.mock.calls.length, isClosed]).toEqual([1, true])
    },
  )

  it('is unaffected when another region fails to store a value under the same key', async () => {
    const on = await open()
    on.cache.on('loaderError', () => {})
    const load = async (keys: readonly string[]) => {
      await on.cache.region('hourly').getOrSet('k', () => Symbol())
      return keys
    }
    expect(await on.run(warmerOf(on).warm(['k'], { load }))).toMatchObject({ stored: 1, failed: 0 })
  })

  it('rejects with the error of its source, loader or callback', async () => {
    const on = await open()
    const error = new Error('the database is down')
    const fail = () => {
      throw error
    }
    const warmer = warmerOf(on)
    expect(await on.failure(warmer.warm(fail))).toBe(error)
    for (const options of [{ load: fail }, { key: fail }, { onProgress: fail }])
      expect(await on.failure(warmer.warm(['k'], options))).toBe(error)
  })

  it('rejects if the cluster remains unavailable', async () => {
    const on = await openOwnCluster({}, { nodes: 1 })
    on.cluster.killNode(on.cluster.nodes[0] as never)
    for (const options of [{ key: String }, { load: (keys: readonly string[]) => keys }, {}])
      expect(await on.failure(warmerOf(on).warm(['k'], options))).toMatchObject({ code: 'UNAVAILABLE' })
  })

  it.for(['signal', 'warmer', 'cache'] as const)(
    'is aborted through its %s, even if the source hangs',
    async (by) => {
      const on = await open()
      const warmer = warmerOf(on)
      const controller = new AbortController()
      const source = vi.fn((_: { signal: AbortSignal }) => new Promise<string[]>(() => {}))
      const ends = {
        signal: () => controller.abort(),
        warmer: () => warmer.close(),
        cache: () => on.cache.close(),
      }
      on.time.after(10, ends[by])
      expect(await on.failure(warmer.warm(source, { signal: controller.signal }))).toMatchObject({
        code: 'ABORTED',
      })
      expect(source.mock.calls[0]?.[0].signal.aborted).toBe(true)
    },
  )

  it.for<[unknown, WarmOptions<never> | object, string]>([
    ['keys', {}, 'a source is'],
    [[{ id: 1 }], {}, 'give keys, or the option key'],
    [[1], { key: Number }, 'return a string'],
    [[], { keyExtractor: String }, 'no option "keyExtractor"'],
    [[], { ttl: '1h' }, 'ttl needs'],
    [[], { key, refresh: true }, 'refresh needs'],
    [['k'], { refresh: true }, 'a region with a store'],
    [[], { concurrency: 0 }, 'concurrency is 0'],
    [[], { rate: Number.NaN }, 'rate is NaN'],
  ])('refuses the source %o with the options %o', async ([source, options, text]) => {
    const on = await open()
    expect(await on.failure(warmerOf(on).warm(source as never, options))).toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining(text),
    })
  })
})
