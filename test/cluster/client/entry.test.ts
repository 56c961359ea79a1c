/**
 * Tests the common entry point of all client calls, the call observer, and the lazily created features of a client. The
 * tests use a simulated cluster that runs the real node code.
 */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { CacheClient } from '../../../src/client/cache-client.ts'
import { RegionHandle } from '../../../src/client/calls/target.ts'
import { ClientCore } from '../../../src/client/client-core.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

let cluster: TestCluster
/** The calls that the observer has seen, each formatted as `method region key: outcome`. */
let seen: string[]

beforeEach(async () => {
  cluster = await createTestCluster({ nodes: sized(1, 3) })
  seen = []
})
afterEach(() => cluster.close())

/** Opens a client with a call observer. The client connects in the background, so it has no topology yet. */
function open(options: ConnectOptions = {}): { core: ClientCore; cache: CacheClient } {
  const host = cluster.clientHost('app')
  const core = new ClientCore(
    {
      clock: host,
      scheduler: host,
      random: cluster.random,
      dialer: cluster.network.dialer(host),
      callObserver: {
        seesCalls: true,
        load: (_, run) => run(),
        store: (_, run) => run(),
        send: () => undefined,
        call: ({ method, region, key }, run) => {
          const note = (outcome: string) => seen.push(`${method} ${region} ${key ?? '-'}: ${outcome}`)
          const result = run()
          result.then(
            () => note('ok'),
            (error) => note(error.code ?? error.message),
          )
          return result
        },
      },
    },
    resolveSettings({ nodes: cluster.nodes.map(({ address }) => address), ...options }),
    async () => {},
    undefined,
  )
  core.contactInBackground()
  return { core, cache: new CacheClient(core, new RegionHandle('default', '')) }
}

const MANY = Array.from({ length: 1500 }, (_, i) => `key${i}`)
const LARGE = Buffer.alloc(200_000, 1)

const CALLS: readonly [method: string, key: string, call: (cache: CacheClient) => Promise<unknown>][] = [
  ['set', 'k', (cache) => cache.set('k', LARGE)],
  ['get', 'k', (cache) => cache.get('k')],
  ['get', 'k', (cache) => cache.get('k', { fallback: 1 })],
  ['getEntry', 'k', (cache) => cache.getEntry('k')],
  ['has', 'k', (cache) => cache.has('k')],
  ['ttl', 'k', (cache) => cache.ttl('k')],
  ['expire', 'k', (cache) => cache.expire('k', '1h')],
  ['touch', 'k', (cache) => cache.touch('k')],
  ['getAndTouch', 'k', (cache) => cache.getAndTouch('k')],
  ['getAndDelete', 'k', (cache) => cache.getAndDelete('k')],
  ['delete', 'k', (cache) => cache.delete('k')],
  ['increment', 'n', (cache) => cache.increment('n')],
  ['decrement', 'n', (cache) => cache.decrement('n')],
  ['count', 'n', (cache) => cache.count('n')],
  ['rateLimit', 'r', (cache) => cache.rateLimit('r', { limit: 1, window: '1s' })],
  ['getOrSet', 'l', (cache) => cache.getOrSet('l', () => 1)],
  ['getOrSetMany', '-', (cache) => cache.getOrSetMany(['a', 'b'], (keys) => keys)],
  ['mset', '-', (cache) => cache.mset(MANY.map((key) => [key, 1] as const))],
  ['mget', '-', (cache) => cache.mget(['a'])],
  ['mget', '-', (cache) => cache.mget(MANY)],
  ['keys', '-', (cache) => cache.keys()],
  ['mdelete', '-', (cache) => cache.mdelete(MANY)],
  ['atomic.execute', '-', (cache) => cache.atomic().set('k', 1).execute()],
  ['invalidateTags', '-', (cache) => cache.invalidateTags('t')],
  ['invalidate', '-', (cache) => cache.invalidate('cascade', 'k')],
  ['clear', '-', (cache) => cache.clear()],
  ['stats', '-', (cache) => cache.stats()],
  ['publish', 'c', (cache) => cache.publish('c', 1)],
  ['subscribe', 'c', (cache) => cache.subscribe('c')],
  ['watch', 'k', (cache) => cache.watch('k')],
  ['lock', 'a', (cache) => cache.lock('a')],
  ['tryLock', 'b', (cache) => cache.tryLock('b')],
  ['withLock', 'c', (cache) => cache.withLock('c', () => 1)],
]

describe('the call observer', () => {
  it('sees each call exactly once, even if the call has several steps or starts before the client is connected', async () => {
    for (const [method, key, call] of CALLS) {
      const { cache } = open()
      seen = []
      await cluster.run(call(cache))
      await cluster.run(cache.close())
      expect(seen).toEqual([`${method} default ${key}: ok`])
    }
  })

  it('sees hits of the near cache', async () => {
    const { cache } = open({ nearCache: true })
    await cluster.run(cache.set('k', 1))
    await cluster.run(cache.get('k'))
    expect(cache.peek('k')).toBe(1)
    seen = []
    expect(await cache.get('k')).toBe(1)
    expect(await cache.getOrSet('k', () => 2)).toBe(1)
    expect(seen).toEqual(['get default k: ok', 'getOrSet default k: ok'])
  })

  it('sees calls that fail because of invalid options, unknown regions or loader errors', async () => {
    const { cache } = open()
    const fail = () => Promise.reject(new Error('no database'))
    await cluster.run(cache.set('k', 1, { ttl: -1 }).catch(() => {}))
    await cluster.run(
      cache
        .region('none')
        .clear()
        .catch(() => {}),
    )
    await cluster.run(cache.getOrSet('k', fail).catch(() => {}))
    expect(seen).toEqual([
      'set default k: INVALID_ARGUMENT',
      'clear none -: UNKNOWN_REGION',
      'getOrSet default k: no database',
    ])
  })
})

it('a client warns only once about an ignored option, even across several region handles', async () => {
  const { cache } = open()
  const warnings: string[] = []
  const note = ({ message }: Error) => warnings.push(message)
  process.on('warning', note)
  for (let i = 0; i < 3; i++) await cluster.run(cache.region('default').get('k', { colour: 1 } as never))
  await new Promise((resolve) => setImmediate(resolve))
  process.off('warning', note)
  expect(warnings.filter((message) => message.includes('colour'))).toHaveLength(1)
})

describe('a lazily created client component', () => {
  it('is built once, on first use', () => {
    const { core } = open()
    let built = 0
    const feature = () => ({ number: ++built })
    expect([core.features.get(feature), core.features.get(feature)]).toEqual([{ number: 1 }, { number: 1 }])
  })

  it('can still use the connections and other components in its beforeClose hook', async () => {
    const { core, cache } = open()
    await cluster.run(cache.withLock('first use', () => {}))
    core.features.get(() => ({
      beforeClose: async () => {
        await sleep(core.scheduler, 500)
        await cache.withLock('flush', () => cache.set('flushed', true))
      },
    }))
    await cluster.run(cache.close())
    expect(await cluster.run((await cluster.connect()).get('flushed'))).toBe(true)
    await expect(cluster.run(cache.get('flushed'))).rejects.toMatchObject({ code: 'CLOSED' })
  })

  it('does not keep the client open if its beforeClose hook fails, but makes close() reject', async () => {
    const { core, cache } = open()
    const held = await cluster.run(cache.lock('k'))
    core.features.get(() => ({ beforeClose: () => Promise.reject(new Error('not flushed')) }))
    await expect(cluster.run(cache.close())).rejects.toThrow('not flushed')
    expect(held.signal.aborted).toBe(true)
    await expect(cluster.run(cache.get('k'))).rejects.toMatchObject({ code: 'CLOSED' })
  })
})
