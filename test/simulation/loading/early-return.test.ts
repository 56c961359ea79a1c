/**
 * Tests `getOrSet` with `returnEarly`: the round trips that the caller saves, and the guarantees that hold while the
 * value is stored in the background.
 */

import { afterEach, describe, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import type { NotStored } from '../../../src/client/connection/connection-status.ts'
import { BACKGROUND_BYTES_MAX, BACKGROUND_STORES_MAX } from '../../../src/client/loading/background-stores.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import {
  createTestCluster,
  type TestCluster,
  type TestClusterOptions,
} from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { openEmbedded } from '../../support/clients/embedded-client.ts'

const ONE_WAY_MS = 10
const EARLY = { returnEarly: true } as const
/**
 * A value that travels on the separate stream for bulk data, so that later calls can overtake it. The nodes are started
 * with `mediumBytesMax: 0` to force a value of this size onto that stream.
 */
const LARGE = 'v'.repeat(40_000)

let cluster: TestCluster
let cache: Cache
let other: Cache
let notStored: NotStored[]
afterEach(() => cluster?.close())

async function start(options: ConnectOptions = {}, own: TestClusterOptions = {}): Promise<void> {
  const network = { latencyMinMs: ONE_WAY_MS, latencyMaxMs: ONE_WAY_MS, slowShare: 0 }
  cluster = await createTestCluster({ network, ...own, node: { mediumBytesMax: 0, ...own.node } })
  cache = await cluster.connect({ compression: false, ...options })
  other = await cluster.connect({}, 'other')
  notStored = []
  cache.on('notStored', (what) => notStored.push(what))
  await cluster.time.advance(200)
}

const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)
const slowly = <T>(ms: number, value: T): Promise<T> => sleep(cluster.time, ms).then(() => value)
const codeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => undefined,
    ({ code }) => code,
  )

async function roundTrips(call: () => Promise<unknown>): Promise<number> {
  const startMs = cluster.time.monotonicMs()
  await run(call())
  return Math.round((cluster.time.monotonicMs() - startMs) / ONE_WAY_MS) / 2
}

/**
 * Holds back the client's large values, so that they reach no node.
 * @returns a function that releases the values
 */
function holdLarge(): () => void {
  return cluster.network.hold(({ from, lane }) => from === 'app' && lane === 'bulk')
}

/** Makes `call` while the background write of the key `k` is delayed. */
async function duringStore<T>(call: () => Promise<T>): Promise<T> {
  const release = holdLarge()
  await run(cache.getOrSet('k', () => LARGE, { ...EARLY, fresh: true, ttl: '1m', tags: 't' }))
  cluster.time.after(300, release)
  return run(call())
}

describe('getOrSet with returnEarly', () => {
  it('takes one round trip instead of three on a miss, and still stores the value', async () => {
    await start()
    expect(await roundTrips(() => cache.getOrSet('waits', () => 1))).toBe(3)
    const wrapped = cache.wrap(() => 1, { ...EARLY, key: 'wrapped' })
    const store = { load: async (keys: readonly string[]) => new Map(keys.map((key) => [key, 1])) }
    const calls = [
      () => cache.getOrSet('small', () => 1, EARLY),
      () => cache.getOrSet('large', () => LARGE, EARLY),
      () => cache.getOrSetMany(['a', 'b'], () => [1, 1], EARLY),
      wrapped,
      () => cache.region('default', { store, ...EARLY }).get('row'),
      () => cache.getOrSet('none', () => undefined, EARLY),
      () => cache.getOrSet('skipped', ({ skip }) => skip(), EARLY),
      () => cache.getOrSet('waits', () => undefined, { ...EARLY, fresh: true }),
    ]
    for (const call of calls) {
      await cluster.time.advance(300)
      expect(await roundTrips(call), String(call)).toBe(1)
    }
    await cluster.time.advance(300)
    expect((await run(other.keys())).sort()).toEqual(['a', 'b', 'large', 'row', 'small', 'wrapped'])
  })

  it('loads only once, even if other callers ask for the key while the value is being stored', async () => {
    await start()
    const load = vi.fn(() => 'second')
    const ask = () => Promise.all([cache, other, cache].map((client) => client.getOrSet('k', load, EARLY)))
    expect(await duringStore(ask)).toEqual([LARGE, LARGE, LARGE])
    expect(load).not.toHaveBeenCalled()
  })

  it("in a coherent region, delays the caller's next read until other near caches have dropped the old value", async () => {
    await start({}, { regions: [{ coherent: true }] })
    const near = await cluster.connect({ nearCache: true }, 'near')
    // Let time pass, because a new primary of a coherent region first waits for the leases of earlier primaries to
    // expire.
    await cluster.time.advance(2000)
    await run(other.set('k', 'old').then(() => near.get('k')))
    cluster.time.after(
      300,
      cluster.network.hold(({ to }) => to === 'near'),
    )
    expect(await roundTrips(() => cache.getOrSet('k', () => 'new', { ...EARLY, fresh: true }))).toBe(1)
    expect(near.peek('k')).toBe('old')
    expect(await run(cache.get('k'))).toBe('new')
    expect(near.peek('k')).toBeUndefined()
  })

  it.each([10, 40_000])(
    'stores the original %i bytes even if the caller modifies the returned buffer',
    async (size) => {
      await start()
      const value = await run(cache.getOrSet('k', () => Buffer.alloc(size, 1), EARLY))
      value.fill(2)
      expect(Buffer.alloc(size, 1).equals((await run(cache.get('k'))) as Buffer)).toBe(true)
    },
  )

  it('makes the value readable at once in an embedded cache', async () => {
    const embedded = await openEmbedded({ compression: false })
    const read = () => Promise.all([embedded.cache.get('k'), embedded.cache.has('k')])
    expect(await embedded.run(embedded.cache.getOrSet('k', () => LARGE, EARLY).then(read))).toEqual([
      LARGE,
      true,
    ])
    await embedded.run(embedded.cache.close())
  })
})

describe('while the loaded value is being stored in the background', () => {
  const VISIBILITY_CHECKS: Readonly<Record<string, () => Promise<boolean>>> = {
    get: async () => (await cache.get('k')) === LARGE,
    'get from a replica': async () => (await cache.get('k', { read: 'replica' })) === LARGE,
    'get of another handle': async () => (await cache.region('default').get('k')) === LARGE,
    getEntry: async () => (await cache.getEntry('k'))?.value === LARGE,
    has: () => cache.has('k'),
    ttl: async () => ((await cache.ttl('k')) ?? 0) > 50_000,
    mget: async () => (await cache.mget(['j', 'k']))[1] === LARGE,
    keys: async () => (await cache.keys()).includes('k'),
    expire: () => cache.expire('k', '1s'),
    delete: () => cache.delete('k'),
    mdelete: async () => (await cache.mdelete(['j', 'k'])) === 1,
    getAndDelete: async () => (await cache.getAndDelete('k')) === LARGE,
    'set if absent': async () => !(await cache.set('k', 1, { when: 'absent' })).ok,
    atomic: async () => (await cache.atomic().check('k', 'present').execute()).ok,
  }

  it.each([false, true])(
    'the loading client finds the value with every kind of call (near cache: %s)',
    async (nearCache) => {
      await start({ nearCache })
      for (const [name, sees] of Object.entries(VISIBILITY_CHECKS)) {
        await run(cache.delete('k'))
        await run(cache.get('k'))
        expect(await duringStore(sees), name).toBe(true)
      }
    },
  )

  it('getOrSet does not return the entry that is being replaced', async () => {
    await start()
    await run(cache.set('k', 'old'))
    expect(await duringStore(() => cache.getOrSet('k', () => 'second'))).toBe(LARGE)
  })

  it('invalidations and calls for other keys are not delayed', async () => {
    await start()
    holdLarge()
    await run(cache.getOrSet('k', () => LARGE, EARLY))
    void codeOf(cache.get('k'))
    expect(await roundTrips(() => cache.get('j'))).toBe(1)
    expect(await roundTrips(() => cache.invalidateTags('t'))).toBeLessThan(5)
  })

  it('calls that wait for the background write keep their order', async () => {
    await start({ nearCache: true })
    await run(cache.get('j'))
    const calls = () => [cache.mset({ k: 1, j: 1 }), cache.get('j'), cache.delete('j'), cache.clear()]
    const [, found, wasDeleted, cleared] = await duringStore(() => Promise.all(calls()))
    // The clear and the delete may run in either order, so either may remove `j`. No key remains afterwards, not even
    // `k`, which the `mset` has set.
    expect([found, Number(wasDeleted) + Number(cleared), await run(cache.keys())]).toEqual([1, 1, []])
  })

  it('a delayed mget does not make the near cache remember the key as absent', async () => {
    await start({ nearCache: true })
    const loaded = cache.getOrSet('k', () => slowly(100, LARGE), EARLY)
    await run(cache.getOrSet('j', () => 1, EARLY))
    const releaseReplication = cluster.network.hold(({ from, to }) => from !== 'app' && to !== 'app')
    cluster.time.after(150, releaseReplication)
    cluster.time.after(500, holdLarge())
    await run(Promise.all([cache.mget(['j', 'k']), loaded]))
    expect(await run(cache.get('k'))).toBe(LARGE)
  })

  it('a waiting call still obeys its timeout and abort signal, and has no effect if either fires', async () => {
    await start()
    const abort = new AbortController()
    const ends = await duringStore(() => {
      const calls = [cache.set('k', 1, { timeout: 50 }), cache.delete('k', { signal: abort.signal })]
      abort.abort()
      return Promise.all(calls.map(codeOf))
    })
    expect(ends).toEqual(['TIMEOUT', 'ABORTED'])
    expect(await run(cache.get('k'))).toBe(LARGE)
  })

  it('a waiting call with an invalid key fails without affecting other calls', async () => {
    await start({ nearCache: true })
    const ends = await duringStore(() =>
      Promise.allSettled([cache.mget(['k', undefined as never]), cache.has('k')]),
    )
    expect(ends).toMatchObject([{ reason: { operation: 'mget' } }, { value: true }])
  })

  it('a call fails with OVERLOADED instead of waiting once maxPending is reached', async () => {
    await start({ maxPending: 4 })
    const ends = await duringStore(() => Promise.all([1, 2, 3, 4].map(() => codeOf(cache.has('k')))))
    expect(ends).toEqual([undefined, undefined, undefined, 'OVERLOADED'])
  })

  const CHANGES: Readonly<Record<string, (by: Cache) => Promise<unknown>>> = {
    set: (by) => by.set('k', 'new'),
    delete: (by) => by.delete('k'),
    invalidateTags: (by) => by.invalidateTags('t'),
    pattern: (by) => by.invalidate('pattern', 'k*'),
    clear: (by) => by.clear(),
  }

  it.each(['the same', 'another'])(
    'the loaded value does not overwrite a change made by %s client',
    async (who) => {
      await start({ nearCache: true })
      for (const [name, change] of Object.entries(CHANGES)) {
        const expected = name === 'set' ? 'new' : undefined
        const read = await duringStore(() =>
          change(who === 'another' ? other : cache).then(() => cache.get('k')),
        )
        expect(read, name).toBe(expected)
        await cluster.time.advance(500)
        expect(await run(other.get('k')), name).toBe(expected)
      }
      if (who === 'another')
        expect(notStored.map(({ reason }) => reason)).toEqual(Array(5).fill('superseded'))
    },
  )

  it('a later call does not reuse the result of a load that found nothing', async () => {
    await start()
    let release = (): void => {}
    const nothing = () => {
      release = cluster.network.hold(({ to }) => to === 'app')
    }
    await run(cache.getOrSet('k', nothing, EARLY))
    await cluster.time.advance(50)
    void other.getOrSet('k', () => slowly(200, 'new'))
    await cluster.time.advance(50)
    const later = cache.getOrSet('k', () => 'new', EARLY)
    release()
    expect(await run(later)).toBe('new')
  })

  it('the value survives a crash of the primary once a follower has received it', async () => {
    await start({ timeout: '10s' }, { node: { partitionCount: 1 } })
    await run(cache.getOrSet('k', () => 1, { ...EARLY, cacheTimeout: '10s' }))
    await cluster.time.advance(2.5 * ONE_WAY_MS)
    const name = (cache as CacheClient).core.router.primaryOf(0)?.name
    cluster.killNode(cluster.nodes.find(({ nodeId }) => nodeId === name) ?? expect.fail())
    expect(await run(cache.get('k'))).toBe(1)
    expect(notStored).toEqual([])
  })
})

describe('a background write that fails', () => {
  it('emits notStored, and blocks calls for the same key only until cacheTimeout', async () => {
    await start()
    holdLarge()
    // A relay would carry the value around the stream that is held.
    cluster.network.hold(({ type }) => type === FrameType.relay)
    await run(cache.getOrSet('k', () => LARGE, EARLY))
    expect(await run(cache.get('k'))).toBeUndefined()
    expect(notStored).toMatchObject([{ key: 'k', reason: 'unavailable' }])
  })

  it.each([
    ['SERIALIZATION', () => ({ method: () => 1, seenBy: [] as number[] })],
    // The node rejects this value, after `getOrSet` has already returned.
    ['VALUE_TOO_LARGE', () => ({ text: LARGE.repeat(10), seenBy: [] as number[] })],
  ])(
    'emits loaderError (%s), and each caller still gets its own copy of the loaded value',
    async (code, make) => {
      await start({}, { regions: [{ sizeBytes: 100_000 }] })
      const errors: unknown[] = []
      cache.on('loaderError', ({ error }) => errors.push(error))
      const load = vi.fn<() => { seenBy: number[] }>(make)
      const ask = async (caller: number) => {
        const { seenBy } = await cache.getOrSet('k', load, EARLY)
        seenBy.push(caller)
        return seenBy
      }
      expect(await run(Promise.all([0, 1, 2].map(ask)))).toEqual([[0], [1], [2]])
      expect(load).toHaveBeenCalledOnce()
      expect(errors).toMatchObject([{ code }])
      expect(notStored).toMatchObject([{ key: 'k', reason: 'refused' }])
    },
  )
})

describe('background writes', () => {
  it.each([
    ['the number of writes', {}, 8, BACKGROUND_STORES_MAX],
    ['the total size in bytes', {}, BACKGROUND_BYTES_MAX / 4, 4],
    ['their share of maxPending', { maxPending: 10 }, 8, 5],
  ])('callers wait once the background writes reach a limit (%s)', async (_, options, size, room) => {
    await start({ ...options, timeout: '30s' }, { nodes: 1 })
    const value = Buffer.alloc(size)
    for (const round of ['a', 'b']) {
      const loaders: (() => void)[] = []
      const load = () => new Promise((resolve) => loaders.push(() => resolve(value)))
      let returned = 0
      const calls = Array.from({ length: room + 2 }, (_, i) =>
        cache.getOrSet(round + i, load, { ...EARLY, cacheTimeout: '30s' }).then(() => returned++),
      )
      await cluster.waitFor(() => loaders.length === calls.length)
      for (const finish of loaders) finish()
      await cluster.time.advance(ONE_WAY_MS)
      expect(returned).toBe(room)
      await run(Promise.all(calls))
      expect(await run(cache.keys(`${round}*`))).toHaveLength(calls.length)
    }
  })

  it.each([undefined, { drain: true }])(
    'close(%o) waits until the background writes have finished',
    async (options) => {
      await start()
      await duringStore(() => cache.getOrSet('j', () => 1, EARLY).then(() => cache.close(options)))
      expect(await run(other.mget(['j', 'k']))).toEqual([1, LARGE])
    },
  )

  it('close waits at most cacheTimeout for a stalled background write', async () => {
    await start()
    holdLarge()
    await run(cache.getOrSet('k', () => LARGE, { ...EARLY, cacheTimeout: 400 }))
    const waiting = codeOf(cache.get('k'))
    await cluster.run(cache.close(), 450)
    expect(await waiting).toBe('CLOSED')
  })
})
