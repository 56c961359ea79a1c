/** Tests which failed removals a client repeats, what it reports, and what `close` waits for. */

import { promisify } from 'node:util'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { type CacheClient, openLazyClient } from '../../../src/client/cache-client.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { FAILED_REMOVALS_MAX } from '../../../src/client/removals/failed-removals.ts'
import type { LostRemoval } from '../../../src/client/removals/removal.ts'
import { RingcacheStore } from '../../../src/integrations/express-session.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { Warmer } from '../../../src/warming/index.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'
import { cutOff, refuseRelays } from '../../support/workloads/outages.ts'

const REGIONS = [
  { name: 'kept', keepAfterLoss: true },
  { name: 'rows', write: 'through', ttl: '1h' },
] as const

async function setUp(options: ConnectOptions = {}) {
  const cluster = await createTestCluster({ nodes: 1, regions: REGIONS })
  onTestFinished(() => cluster.close())
  const [cache, other] = [await cluster.connect(options), await cluster.connect({}, 'other')]
  const hosts = cluster.nodes.map(({ host }) => host.name)
  const lost: LostRemoval[] = []
  cache.on('removalLost', (what) => lost.push(what))
  return {
    cluster,
    cache,
    other,
    lost,
    run: <T>(call: Promise<T>) => cluster.run(call),
    fail: (call: Promise<unknown>) => expect(cluster.run(call)).rejects.toHaveProperty('code'),
    /** Cuts the client off until it has noticed, so that its calls are not even sent. */
    async cut() {
      for (const host of hosts) cluster.network.cut('app', host)
      await cluster.run(cache.get('probe', { fallback: 0 }))
      await cluster.waitFor(() => cache.status === 'disconnected')
    },
    heal(waitMs = 10_000) {
      cluster.network.healAll()
      for (const host of hosts) cluster.network.reset('app', host)
      return cluster.time.advance(waitMs)
    },
  }
}

describe('a removal that fails in an outage', () => {
  it('makes the key a miss for its client at once', async () => {
    const { cache, run, fail, cut } = await setUp()
    await run(cache.set('k', 'old'))
    await cut()
    await fail(cache.delete('k'))
    expect(await run(Promise.all([cache.get('k'), cache.has('k'), cache.mget(['k'])]))).toEqual([
      undefined,
      false,
      [undefined],
    ])
    await fail(cache.get('k', { read: 'linearizable' }))
  })

  it('keeps getOrSet from joining a load that began before it', async () => {
    const { cache, cluster, run, fail, cut } = await setUp()
    await cut()
    const earlier = cache.getOrSet(
      'k',
      () => new Promise((resolve) => cluster.time.after(500, () => resolve('old'))),
    )
    await cluster.time.advance(10)
    await fail(cache.delete('k'))
    expect(await run(Promise.all([earlier, cache.getOrSet('k', () => 'new')]))).toEqual(['old', 'new'])
  })

  it('keeps an update from joining one that was called before it', async () => {
    const { cache, cluster, run, fail } = await setUp()
    await run(cache.set('k', 'old'))
    cluster.network.delay('app', 'node-1', 200)
    const earlier = cache.update('k', (value) => value)
    await fail(cache.delete('k', { timeout: 20 }))
    const later = cache.update('k', (value) => `after ${value}`)
    expect(await run(Promise.all([earlier, later]))).toEqual(['old', 'after undefined'])
  })

  it.for(['delete', 'mdelete', 'invalidateTags', 'clear'] as const)(
    'keeps warming from storing a row that was read before it (%s)',
    async (method) => {
      const { cache, cluster, other, run, fail, cut, heal } = await setUp()
      const rows = Promise.withResolvers<string[]>()
      const warmer = new Warmer(cache, { host: cluster.clientHost('app') })
      const warmed = warmer.warm(() => rows.promise, {
        key: String,
        value: () => 'old',
        tags: 'k',
        ttl: '1h',
      })
      await cluster.time.advance(100)
      await cut()
      await fail(
        method === 'clear' ? cache.clear() : method === 'mdelete' ? cache.mdelete(['k']) : cache[method]('k'),
      )
      await heal()
      rows.resolve(['k'])
      await run(warmed)
      expect(await run(other.get('k'))).toBeUndefined()
    },
  )

  it('reaches the reads that name its tag, and the loads of other clients', async () => {
    const { cache, cluster, other, run, fail, cut, heal } = await setUp()
    await run(cache.set('untagged', 'old'))
    await cut()
    const row = Promise.withResolvers<string>()
    const loaded = other.getOrSet('loading', () => row.promise, { tags: 't', hardTimeout: '1m' })
    await cluster.time.advance(10)
    await fail(cache.invalidateTags('t'))
    await heal()
    row.resolve('old')
    await run(loaded)
    const reads = [other.getOrSet('untagged', () => 'new', { tags: 't' }), other.get('loading')]
    expect(await run(Promise.all(reads))).toEqual(['new', undefined])
  })

  it('is reported if the cluster refuses its repeat, and the others take effect', async () => {
    const guarded = await GuardedCluster.open({ nodes: 1 })
    const { cluster } = guarded
    onTestFinished(() => cluster.close())
    await guarded.allow(
      { pattern: 'own:*', permissions: ['read', 'write', 'delete'], roles: ['web'] },
      { pattern: '*', permissions: ['read', 'write'], roles: ['web'] },
    )
    const cache = await guarded.connect('web')
    const lost: LostRemoval[] = []
    cache.on('removalLost', (what) => lost.push(what))
    const keys = ['own:a', 'own:b', 'a', 'b']
    await cluster.run(cache.mset(keys.map((key) => [key, 1, { tags: key }] as const)))
    cluster.network.cut('web', 'node-1')
    await cluster.run(cache.get('probe', { fallback: 0 }))
    await cluster.waitFor(() => cache.status === 'disconnected')
    expect(await guarded.codeOf(cache.mdelete(['own:a', 'a']))).toBe('UNAVAILABLE')
    expect(await guarded.codeOf(cache.invalidateTags(['own:b', 'b']))).toBe('UNAVAILABLE')
    cluster.network.healAll()
    cluster.network.reset('web', 'node-1')
    await cluster.time.advance('10s')
    expect(await cluster.run(cache.mget(keys))).toEqual([undefined, undefined, 1, 1])
    expect(lost.map(({ kind, name, reason }) => `${kind} ${name} ${reason}`).sort()).toEqual([
      'key a refused',
      'tag b refused',
    ])
  })

  it('is repeated for the keys that a long mdelete has not sent', async () => {
    const { cache, other, run, fail, cut, heal } = await setUp()
    const keys = Array.from({ length: 1030 }, (_, at) => `k${at}`)
    await run(cache.mset(keys.map((key) => [key, 1] as const)))
    await cut()
    await fail(cache.mdelete(keys))
    await heal()
    expect(await run(other.keys())).toEqual([])
  })

  it('holds up no call to the available partitions while another partition stays away', async () => {
    const cluster = await createTestCluster({ nodes: 3 })
    onTestFinished(() => cluster.close())
    const cache = await cluster.connect()
    const keys = Array.from({ length: 20 }, (_, at) => `k${at}`)
    await cluster.run(
      cache.mset(
        keys.map((key) => [key, 'old'] as const),
        { tags: 't' },
      ),
    )
    refuseRelays(cluster)
    cutOff(cluster, ['app'], ['node-3'])
    await expect(cluster.run(cache.invalidateTags('t', { timeout: 20 }))).rejects.toHaveProperty('code')
    const outcomes = await cluster.run(
      Promise.allSettled(keys.map((key) => cache.set(key, 'new', { timeout: 300 }))),
    )
    const written = keys.filter((_, at) => outcomes[at]?.status === 'fulfilled')
    expect([0, keys.length]).not.toContain(written.length)
    await cluster.time.advance('10s')
    expect(await cluster.run(cache.mget(written))).toEqual(written.map(() => 'new'))
  })

  const EXCLUDED: Record<
    string,
    { region?: string; remove(cache: Cache, version: never): Promise<unknown> }
  > = {
    'has a condition': { remove: (cache, version) => cache.delete('k', { when: { version } }) },
    'was aborted': { remove: (cache) => cache.delete('k', { signal: AbortSignal.abort() }) },
    'comes from a client that acts for others': {
      remove(cache) {
        ;(cache as CacheClient).core.removals.repeatsFailures = false
        return cache.delete('k')
      },
    },
    'is in a region with keepAfterLoss': { region: 'kept', remove: (cache) => cache.delete('k') },
    'is in a region with write': { region: 'rows', remove: (cache) => cache.evict('k') },
  }

  it.for(Object.entries(EXCLUDED))('is not repeated if it %s', async ([, { region = 'default', remove }]) => {
    const { cache, run, fail, cut, heal } = await setUp({ region })
    await run(cache.getOrSet('k', () => 'old'))
    const entry = await run(cache.getEntry('k'))
    await cut()
    await fail(remove(cache, entry?.version as never))
    await heal()
    expect(await run(cache.get('k'))).toBe('old')
  })

  it('is repeated or forgotten by a lazy client once it has learned the settings of the region', async () => {
    const { cluster, other, run, fail, cut, heal } = await setUp()
    const regions = ['default', 'kept']
    for (const name of regions)
      await run(
        other.region(name).mset([
          ['k', 1],
          ['tagged', 1, { tags: 't' }],
        ]),
      )
    await cut()
    const host = cluster.clientHost('app')
    const lazy = openLazyClient(
      { clock: host, scheduler: host, random: new SeededRandom(1), dialer: cluster.network.dialer(host) },
      resolveSettings({ nodes: cluster.nodes.map(({ address }) => address) }),
    )
    for (const name of regions) {
      await fail(lazy.region(name).delete('k'))
      await fail(lazy.region(name).invalidateTags('t'))
    }
    await heal(20_000)
    const left = await run(Promise.all(regions.map((name) => other.region(name).keys())))
    expect(left.map((keys) => keys.length)).toEqual([0, 2])
  })

  it('is reported if the client already remembers as many as it can', async () => {
    const { cache, cluster, lost, fail, cut } = await setUp()
    await cut()
    await fail(cache.mdelete(Array.from({ length: FAILED_REMOVALS_MAX }, (_, at) => `k${at}`)))
    await fail(cache.delete('k0'))
    await fail(cache.invalidateTags('one more'))
    await cluster.time.advance(1)
    expect(lost).toEqual([{ region: 'default', kind: 'tag', name: 'one more', reason: 'limit' }])
  })
})

describe('a logout', () => {
  const SESSION = JSON.stringify({ cookie: {}, user: 'ada' })
  const logOut = (cache: Cache): Promise<void> => {
    const store = new RingcacheStore({ cache })
    return promisify(store.destroy.bind(store))('id')
  }

  it('is made up for if it fails in an outage', async () => {
    const { cache, other, run, fail, cut, heal } = await setUp()
    await run(cache.set('sess:id', SESSION))
    await cut()
    await fail(logOut(cache))
    await heal()
    expect(await run(other.get('sess:id'))).toBeUndefined()
  })

  it('succeeds while fewer copies are in sync than the region needs', async () => {
    const cluster = await createTestCluster({ nodes: 3, regions: [{ minInSync: 3 }] })
    onTestFinished(() => cluster.close())
    const cache = await cluster.connect()
    await cluster.run(cache.set('sess:id', SESSION))
    for (const node of cluster.nodes.slice(2)) cluster.killNode(node)
    await cluster.time.advance('2s')
    await cluster.run(logOut(cache))
    expect(await cluster.run(cache.get('sess:id'))).toBeUndefined()
  })
})

describe('close', () => {
  it('finishes the removals and releases of locks that were already called', async () => {
    const { cache, other, run } = await setUp()
    await run(
      cache.mset([
        ['a', 1],
        ['b', 1],
        ['c', 1, { tags: 't' }],
        ['d:1', 1],
      ]),
    )
    const lock = await run(cache.lock('leader'))
    const calls = [
      cache.delete('a'),
      cache.mdelete(['b']),
      cache.invalidateTags('t'),
      cache.invalidate('cascade', 'd'),
      lock.release(),
    ]
    await run(Promise.all([...calls, cache.close()]))
    expect(await run(other.keys())).toEqual([])
    expect(await run(other.tryLock('leader'))).toBeDefined()
  })

  it('repeats a failed removal if the cluster returns in time', async () => {
    const { cache, other, lost, run, fail, cut, heal } = await setUp()
    await run(cache.set('k', 'old'))
    await cut()
    await fail(cache.delete('k'))
    const closed = cache.close({ timeout: '10s' })
    await heal(0)
    await run(closed)
    expect([await run(other.has('k')), lost]).toEqual([false, []])
  })

  it('reports the removals that it could not repeat within its timeout', async () => {
    const { cache, cluster, lost, run, fail, cut } = await setUp()
    await cut()
    await fail(cache.delete('k'))
    await run(cache.close())
    await cluster.time.advance(1)
    expect(lost).toEqual([{ region: 'default', kind: 'key', name: 'k', reason: 'closed' }])
  })
})
