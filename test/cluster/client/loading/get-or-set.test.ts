/** Tests `getOrSet` on virtual time, checking how often loaders run and which values callers get. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../../src/client/cache.ts'
import type { GetOrSetOptions, LoaderContext } from '../../../../src/client/loading/load-options.ts'
import type { ConnectOptions } from '../../../../src/client/options/client-options.ts'
import { createTestCluster, type TestCluster } from '../../../../src/testing/test-cluster.ts'
import type { VirtualTime } from '../../../../src/testing/virtual-time.ts'

interface Bench {
  readonly cluster: TestCluster
  readonly cache: Cache
  readonly time: VirtualTime
  run<T>(promise: Promise<T>): Promise<T>
  /** Cuts the application off from all nodes, or connects it again. */
  setReachable(isReachable: boolean): void
}

async function openBench(options: ConnectOptions = {}, nodes = 1): Promise<Bench> {
  const cluster = await createTestCluster({ nodes })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect(options)
  return {
    cluster,
    cache,
    time: cluster.time,
    run: (promise) => cluster.run(promise),
    setReachable(isReachable) {
      for (const { host } of cluster.nodes) {
        for (const [from, to] of [
          ['app', host.name],
          [host.name, 'app'],
        ] as const) {
          if (isReachable) cluster.network.heal(from, to)
          else cluster.network.cut(from, to)
        }
      }
    },
  }
}

/** A database whose answers take time, and that may fail. */
class FakeDatabase {
  loads = 0
  error: Error | undefined
  value: unknown = 'v'
  readonly contexts: LoaderContext[] = []
  readonly #bench: Bench
  readonly #ms: number

  constructor(bench: Bench, ms = 200) {
    this.#bench = bench
    this.#ms = ms
  }

  readonly load = async (context: LoaderContext): Promise<unknown> => {
    this.contexts.push(context)
    const number = ++this.loads
    await new Promise<void>((resolve) => this.#bench.time.after(this.#ms, resolve))
    if (this.error !== undefined) throw this.error
    return this.value === 'v' ? `v${number}` : this.value
  }
}

const settled = (promise: Promise<unknown>): Promise<unknown> => promise.catch((error: unknown) => error)

describe('a missing entry', () => {
  it('is loaded only once for concurrent callers in two clients, and is stored', async () => {
    const bench = await openBench({}, 3)
    const source = new FakeDatabase(bench)
    const other = await bench.cluster.connect({}, 'other')
    const calls = Array.from({ length: 200 }, (_, i) =>
      (i % 2 === 0 ? bench.cache : other).getOrSet('k', source.load),
    )
    expect(new Set(await bench.run(Promise.all(calls)))).toEqual(new Set(['v1']))
    expect(source.loads).toBe(1)
    expect(await bench.run(bench.cache.get('k'))).toBe('v1')
    expect(await bench.run(bench.cache.ttl('k'))).toBeLessThanOrEqual(30_000)
  })

  it('is loaded again if the key is deleted during the first load, and only the second result is stored', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench)
    const first = bench.cache.getOrSet('k', source.load)
    await bench.time.advance(100)
    await bench.run(bench.cache.delete('k'))
    const second = bench.cache.getOrSet('k', source.load)
    expect(await bench.run(first)).toBe('v1')
    expect(await bench.run(second)).toBe('v2')
    expect(await bench.run(bench.cache.get('k'))).toBe('v2')
  })

  it('is loaded only once even if its value is large', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench)
    source.value = 'x'.repeat(300_000)
    const calls = Array.from({ length: 5 }, () => bench.cache.getOrSet('k', source.load))
    expect(new Set(await bench.run(Promise.all(calls)))).toEqual(new Set([source.value]))
    expect(source.loads).toBe(1)
  })

  it('is loaded only once even if the load takes longer than any timeout of the cluster', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench, 9000)
    const calls = Array.from({ length: 5 }, () => bench.cache.getOrSet('k', source.load))
    expect(new Set(await bench.run(Promise.all(calls)))).toEqual(new Set(['v1']))
    expect(source.loads).toBe(1)
  })
})

describe('loaders', () => {
  it('all waiting calls fail with the error of the loader, and the next call loads again', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench)
    source.error = new Error('no database')
    const calls = Array.from({ length: 50 }, () => settled(bench.cache.getOrSet('k', source.load)))
    expect(new Set(await bench.run(Promise.all(calls)))).toEqual(new Set([source.error]))
    expect(source.loads).toBe(1)
    expect(await bench.run(bench.cache.getOrSet('k', source.load, { fallback: 'f' }))).toBe('f')
    source.error = undefined
    expect(await bench.run(bench.cache.getOrSet('k', source.load))).toBe('v3')
  })

  it('getOrSet caches a result of undefined only if negativeTtl is set', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench)
    source.value = undefined
    const calls = Array.from({ length: 50 }, () => bench.cache.getOrSet('k', source.load))
    expect(new Set(await bench.run(Promise.all(calls)))).toEqual(new Set([undefined]))
    expect([source.loads, await bench.run(bench.cache.has('k'))]).toEqual([1, false])
    for (let i = 0; i < 3; i++) await bench.run(bench.cache.getOrSet('k', source.load, { negativeTtl: '5s' }))
    expect(source.loads).toBe(2)
    await bench.time.advance(5001)
    await bench.run(bench.cache.getOrSet('k', source.load))
    expect(source.loads).toBe(3)
  })

  it('a loader receives the key in its context, and can set the ttl and tags or skip storing', async () => {
    const bench = await openBench()
    const load = (context: LoaderContext<string>): string => {
      context.set({ ttl: '5s', tags: ['t'] })
      return `of ${context.key}`
    }
    expect(await bench.run(bench.cache.getOrSet('k', load))).toBe('of k')
    expect(await bench.run(bench.cache.getEntry('k'))).toMatchObject({
      value: 'of k',
      tags: ['t'],
    })
    expect(await bench.run(bench.cache.ttl('k'))).toBeGreaterThan(4900)
    expect(await bench.run(bench.cache.ttl('k'))).toBeLessThanOrEqual(5000)
    expect(await bench.run(bench.cache.getOrSet('skipped', (context) => context.skip()))).toBeUndefined()
    expect(await bench.run(bench.cache.has('skipped'))).toBe(false)
  })

  it('a loader can copy its context object and replace the signal in it', async () => {
    const bench = await openBench()
    const signal = AbortSignal.abort()
    const loading = bench.cache.getOrSet('k', (context) => [
      { ...context }.signal.aborted,
      Object.create(context).signal === new Proxy(context, {}).signal,
      { ...Object.assign(context, { signal }) }.signal.aborted,
    ])
    expect(await bench.run(loading)).toEqual([false, true, true])
  })

  it('getOrSet aborts the signal of a loader after hardTimeout', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench, 60_000)
    const error = await bench.run(settled(bench.cache.getOrSet('k', source.load, { hardTimeout: '1s' })))
    expect(error).toMatchObject({ code: 'TIMEOUT', message: expect.stringContaining('(hardTimeout)') })
    expect(source.contexts[0]?.signal.aborted).toBe(true)
    expect(bench.time.monotonicMs()).toBeLessThan(1500)
  })

  it('the calls of all waiting clients fail within timeout + hardTimeout if the loader hangs', async () => {
    const bench = await openBench({ timeout: '1s' }, 3)
    const others = ['b', 'c', 'd'].map((name) => bench.cluster.connect({ timeout: '1s' }, name))
    const caches = [bench.cache, ...(await Promise.all(others))]
    const startMs = bench.time.monotonicMs()
    const load = (): Promise<string> => new Promise(() => {})
    const call = async (cache: Cache): Promise<number> => {
      await expect(cache.getOrSet('k', load, { hardTimeout: '5s' })).rejects.toMatchObject({
        code: 'TIMEOUT',
      })
      return bench.time.monotonicMs() - startMs
    }
    for (const ms of await bench.run(Promise.all(caches.map(call)))) expect(ms).toBeLessThanOrEqual(6000)
  })

  it('after consecutive failures, the circuit breaker blocks the loader for the retryAfter period', async () => {
    const bench = await openBench({ circuitBreaker: { failures: 3, retryAfter: '10s' } })
    const source = new FakeDatabase(bench)
    source.error = new Error('down')
    for (let i = 0; i < 10; i++) await bench.run(settled(bench.cache.getOrSet(`k${i}`, source.load)))
    expect(source.loads).toBe(3)
    const error = await bench.run(settled(bench.cache.getOrSet('k', source.load)))
    expect(error).toMatchObject({ code: 'UNAVAILABLE', cause: source.error })
    await bench.time.advance(10_000)
    source.error = undefined
    expect(await bench.run(bench.cache.getOrSet('k', source.load))).toBe('v4')
    expect(await bench.run(bench.cache.getOrSet('other', source.load))).toBe('v5')
  })
})

describe('a stale entry', () => {
  const OPTIONS: GetOrSetOptions = { ttl: '10s', grace: '1m' }

  async function stale(ms?: number): Promise<{ bench: Bench; source: FakeDatabase }> {
    const bench = await openBench()
    const source = new FakeDatabase(bench, ms)
    await bench.run(bench.cache.getOrSet('k', source.load, OPTIONS))
    await bench.time.advance(10_001)
    return { bench, source }
  }

  it('is a miss for ordinary reads, and is returned to reads with allowStale until its grace period ends', async () => {
    const { bench } = await stale()
    const { cache, run, time } = bench
    expect(await run(cache.get('k'))).toBeUndefined()
    expect(await run(cache.has('k'))).toBe(false)
    expect(await run(cache.getEntry('k', { allowStale: true }))).toMatchObject({ value: 'v1', stale: true })
    await time.advance(60_000)
    expect(await run(cache.get('k', { allowStale: true }))).toBeUndefined()
  })

  it('is returned at once if another caller is already loading the new value', async () => {
    const { bench, source } = await stale()
    const first = bench.cache.getOrSet('k', source.load, OPTIONS)
    await bench.time.advance(50)
    expect(await bench.run(bench.cache.getOrSet('k', source.load, OPTIONS))).toBe('v1')
    expect(await bench.run(first)).toBe('v2')
    expect(source.contexts[1]?.previous).toMatchObject({ value: 'v1', stale: true })
    expect(source.loads).toBe(2)
  })

  it('is returned if the load takes longer than softTimeout, and is replaced when the load ends', async () => {
    const { bench, source } = await stale(3000)
    const startMs = bench.time.monotonicMs()
    expect(await bench.run(bench.cache.getOrSet('k', source.load, { ...OPTIONS, softTimeout: 300 }))).toBe(
      'v1',
    )
    expect(bench.time.monotonicMs() - startMs).toBeLessThan(400)
    await bench.time.advance(3000)
    expect(await bench.run(bench.cache.get('k'))).toBe('v2')
  })

  it('is returned when the loader fails, and the loader is not called again during graceBackoff', async () => {
    const { bench, source } = await stale()
    const failures: unknown[] = []
    bench.cache.on('loaderError', (failure) => failures.push(failure))
    source.error = new Error('down')
    for (let i = 0; i < 5; i++)
      expect(await bench.run(bench.cache.getOrSet('k', source.load, OPTIONS))).toBe('v1')
    expect(source.loads).toBe(2)
    expect(failures).toEqual([{ key: 'k', error: source.error }])
    await bench.time.advance(10_000)
    source.error = undefined
    expect(await bench.run(bench.cache.getOrSet('k', source.load, OPTIONS))).toBe('v3')
  })

  it('is reloaded by every call that passes fresh: true', async () => {
    const { bench, source } = await stale()
    expect(await bench.run(bench.cache.getOrSet('k', source.load, { ...OPTIONS, fresh: true }))).toBe('v2')
    expect(await bench.run(bench.cache.getOrSet('k', source.load, { ...OPTIONS, fresh: true }))).toBe('v3')
  })
})

describe('a fresh entry', () => {
  it('is reloaded once in the background with refreshAhead, while callers get the current value', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench)
    const options = { ttl: '10s', refreshAhead: 0.3 }
    await bench.run(bench.cache.getOrSet('k', source.load, options))
    await bench.time.advance(6000)
    expect(await bench.run(bench.cache.getOrSet('k', source.load, options))).toBe('v1')
    await bench.time.advance(1500)
    for (let i = 0; i < 20; i++)
      expect(await bench.run(bench.cache.getOrSet('k', source.load, options))).toBe('v1')
    await bench.time.advance(300)
    expect(await bench.run(bench.cache.getOrSet('k', source.load, options))).toBe('v2')
    expect(source.loads).toBe(2)
  })

  it('is refreshed early more often if its loader is slow (earlyExpiration)', async () => {
    const refreshes = async (loadMs: number): Promise<number> => {
      const bench = await openBench()
      const source = new FakeDatabase(bench, loadMs)
      const options = { ttl: '10s', earlyExpiration: 1 }
      const readAll = () =>
        bench.run(
          Promise.all(
            Array.from({ length: 100 }, (_, i) => bench.cache.getOrSet(`k${i}`, source.load, options)),
          ),
        )
      await readAll()
      await bench.time.advance(9000)
      await readAll()
      await bench.time.advance(loadMs)
      return source.loads - 100
    }
    // With 1 s left, the probability of a refresh is exp(-1 s / load time). That is 37 % for loads of 1 s, and
    // practically zero for loads of 50 ms.
    expect(await refreshes(1000)).toBeGreaterThan(15)
    expect(await refreshes(50)).toBe(0)
  })
})

describe('while the cluster is unreachable', () => {
  it('concurrent getOrSet calls wait at most cacheTimeout, and then share one local load', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench)
    await bench.run(bench.cache.getOrSet('k', source.load))
    bench.setReachable(false)
    const startMs = bench.time.monotonicMs()
    const calls = Array.from({ length: 100 }, () => bench.cache.getOrSet('k', source.load))
    expect(new Set(await bench.run(Promise.all(calls)))).toEqual(new Set(['v2']))
    expect(bench.time.monotonicMs() - startMs).toBeLessThan(1300)
    bench.setReachable(true)
    await bench.time.advance(3000)
    expect(await bench.run(bench.cache.getOrSet('k', source.load))).toBe('v1')
    expect(source.loads).toBe(2)
  })

  it('a loaded value is not stored, so it cannot undo a delete by another client', async () => {
    const bench = await openBench()
    const source = new FakeDatabase(bench, 5000)
    bench.setReachable(false)
    const value = bench.cache.getOrSet('k', source.load)
    await bench.time.advance(2000)
    bench.setReachable(true)
    expect(await bench.run(value)).toBe('v1')
    expect(await bench.run(bench.cache.has('k'))).toBe(false)
  })
})

it('getOrSet rejects invalid options without running the loader', async () => {
  const bench = await openBench()
  const source = new FakeDatabase(bench)
  const wrong: [object, string][] = [
    [{ ttlJitter: 2 }, 'ttlJitter is 2; give a fraction from 0 to 1'],
    [{ softTimeout: 0 }, 'softTimeout is 0; give at least 1 millisecond'],
    [{ EX: 60 }, "use ttl: '60s'"],
    [{ ttl: 'soon' }, 'soon'],
  ]
  for (const [options, said] of wrong) {
    const error = await bench.run(settled(bench.cache.getOrSet('k', source.load, options)))
    expect(error).toMatchObject({ code: 'INVALID_ARGUMENT', message: expect.stringContaining(said) })
  }
  expect(source.loads).toBe(0)
})
