/**
 * Tests that the client warns or throws when an application misuses the API in a way that would otherwise silently keep
 * the cache from working.
 */

import { expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { avro } from '../../../src/integrations/avro.ts'
import type { Duration } from '../../../src/kernel/units.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'

async function start(options?: ConnectOptions) {
  const cluster = await createTestCluster({ nodes: 1, node: { partitionCount: 2 } })
  const cache = await cluster.connect(options)
  const warnings: string[] = []
  const spy = vi.spyOn(process, 'emitWarning').mockImplementation((text) => void warnings.push(String(text)))
  onTestFinished(() => {
    spy.mockRestore()
    cluster.close()
  })
  const load = (key: string, value: unknown) => cluster.run(cache.getOrSet(key, () => value))
  return { cluster, cache, warnings, load }
}

class User {
  name = 'Ada'
  greet() {}
}

it('getOrSet warns once for each distinct reason why a loaded value cannot be stored', async () => {
  const { cluster, cache, warnings, load } = await start()
  for (const id of ['a', 'b c', 'def']) {
    const tags = Array.from({ length: 70 + id.length }, (_, i) => `${id}${i}`)
    await cluster.run(cache.getOrSet(`tags:${id}`, ({ set }) => [set({ tags })]))
    await load(`function:${id}`, { [id]: () => {} })
    await load(`promise:${id}`, [Promise.resolve()])
  }
  expect(warnings).toEqual(['tags:a', 'function:a', 'promise:a'].map((key) => expect.stringContaining(key)))
})

it.each(['msgpack', 'json'] as const)(
  'the client warns once per class if the serializer %s drops the methods of its instances',
  async (serializer) => {
    const { warnings, load } = await start({ serializer })
    class Admin extends User {}
    class Row {
      createdAt = new Date()
    }
    for (const [i, value] of [new Row(), new User(), new User(), { list: [new Admin()] }].entries())
      await load(`k${i}`, value)
    expect(warnings).toEqual(['of User', 'of Admin'].map((text) => expect.stringContaining(text)))
  },
)

it('the client does not warn about a class whose instances a custom serializer restores', async () => {
  const { warnings, load } = await start({
    serializer: { encode: () => new Uint8Array(1), decode: () => new User() },
  })
  await load('k', new User())
  expect(warnings).toEqual([])
})

it.each<ConnectOptions>([{}, { nearCache: true }])(
  'getOrSet refuses a key that holds a rate limit, and leaves the limit intact (options: %j)',
  async (options) => {
    const { cluster, cache, load } = await start(options)
    const limit = (window: number) => cluster.run(cache.rateLimit('k', { limit: 5, window }))
    for (const window of [60_000, 90_000]) {
      await limit(window)
      await cluster.run(cache.get('k'))
      await expect(load('k', 1)).rejects.toMatchObject({ code: 'WRONG_TYPE' })
    }
    expect(await limit(60_000)).toMatchObject({ remaining: 3 })
    await load('bytes', new Uint8Array(40))
    expect(await load('bytes', 1)).toEqual(new Uint8Array(40))
  },
)

it('a test cluster warns about a missing cluster.run if the process would exit with a call pending', async () => {
  const { cluster, cache, warnings } = await start()
  const [runOutOfWork] = process.listeners('beforeExit')
  await cluster.run(cache.get('k'))
  runOutOfWork?.(0)
  warnings.length = 0
  cache.get('k').catch(() => {})
  runOutOfWork?.(0)
  expect(warnings).toEqual([expect.stringContaining('cluster.run')])
})

it('time.advance accepts a duration such as "1h", and rejects text that is not a duration', async () => {
  const { time } = (await start()).cluster
  const startMs = time.monotonicMs()
  await time.advance('1h')
  expect(time.monotonicMs() - startMs).toBeCloseTo(3_600_000)
  expect(() => time.advance('soon' as '1h')).toThrow(expect.objectContaining({ code: 'INVALID_ARGUMENT' }))
})

it.each<[string, ConnectOptions['serializer']]>([
  ['MessagePack', 'msgpack'],
  ['JSON', 'json'],
  ['Avro', avro('string')],
  ['a serializer of the user', { encode: (text) => Buffer.from(text as string), decode: String }],
])('negativeTtl remembers that nothing was found, with %s', async (_, serializer) => {
  const { cluster, cache, warnings } = await start(serializer && { serializer })
  const load = vi.fn(() => undefined)
  const options = { negativeTtl: '10s' } as const
  for (let i = 0; i < 3; i++) {
    expect(await cluster.run(cache.getOrSet('one', load, options))).toBeUndefined()
    expect(await cluster.run(cache.getOrSetMany(['many'], () => [load()], options))).toEqual([undefined])
  }
  expect(load).toHaveBeenCalledTimes(2)
  expect(warnings).toEqual([])
})

it('set accepts the remaining time of an entry, also in its last millisecond', async () => {
  const { cluster, cache } = await start()
  for (let round = 0; round < 20; round++) {
    await cluster.run(cache.set('k', 1, { ttl: 20 }))
    for (;;) {
      const [ttl, entry] = await cluster.run(Promise.all([cache.ttl('k'), cache.getEntry('k')]))
      if (!ttl || !entry?.ttlRemaining) break
      await cluster.run(Promise.all([ttl, entry.ttlRemaining].map((ms) => cache.set('copy', 1, { ttl: ms }))))
    }
  }
  expect(await cluster.run(cache.has('k'))).toBe(false)
})

it('the client warns once of a bare number that probably means seconds', async () => {
  const { cluster, cache, warnings } = await start()
  for (const ttl of [61, 60, 59]) await cluster.run(cache.set('k', 1, { ttl }))
  expect(warnings).toEqual([])
  for (let i = 0; i < 3; i++) await cluster.run(cache.set('k', 1, { ttl: 3600 }))
  expect(warnings).toEqual([expect.stringContaining("'3600s'")])
})

it.each<[string, (cache: Cache, time: Duration) => Promise<unknown>]>([
  ['window', (cache, window) => cache.rateLimit('r', { limit: 5, window, whenUnavailable: 'allow' })],
  ['blockFor', (cache, blockFor) => cache.rateLimit('r', { limit: 5, window: '1m', blockFor })],
  [
    'window in a group',
    async (cache, window) => cache.atomic().rateLimit('r', { limit: 5, window }).execute(),
  ],
  ['ttl of lock', async (cache, ttl) => (await cache.lock('l', { ttl })).release()],
  ['ttl of tryLock', async (cache, ttl) => (await cache.tryLock('l', { ttl }))?.release()],
  ['ttl of withLock', (cache, ttl) => cache.withLock('l', () => {}, { ttl })],
])('a bare number must be a multiple of 1,000 as the %s', async (_, call) => {
  const { cluster, cache } = await start()
  for (const time of [30, 1800, 3600])
    await expect(cluster.run(call(cache, time))).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining(`write '${time}s' for seconds, or '${time}ms' for milliseconds`),
    })
  for (const time of [2000, '1800ms']) await cluster.run(call(cache, time))
})

it('getOrSet explains the order of its arguments', async () => {
  const { cache } = await start()
  await expect(cache.getOrSet('k', 60 as never, (() => 1) as never)).rejects.toThrow(
    'the function before the options',
  )
})

it.each(['getAndTouch', 'getAndDelete'] as const)('%s counts hits and misses', async (method) => {
  const { cluster, cache } = await start()
  await cluster.run(cache.set('a', 1, { ttl: '1h' }))
  for (const key of ['a', 'b', 'c']) await cluster.run(cache[method](key))
  expect(await cluster.run(cache.stats())).toMatchObject({ hits: 1, misses: 2 })
})
