/** Tests which values and options `update` refuses, and that an entry keeps its kind. */

import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { z } from 'zod'
import type { UpdateOptions } from '../../../src/client/options/methods.ts'
import type { RegionOptions } from '../../../src/client/options/region-options.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'

async function open() {
  const cluster = await createTestCluster({ nodes: 1 })
  onTestFinished(() => cluster.close())
  return { cluster, cache: await cluster.connect(), run: <T>(promise: Promise<T>) => cluster.run(promise) }
}

const names = (count: number) => Array.from({ length: count }, (_, at) => `name${at}`)

describe('an update in a region whose schema transforms', () => {
  it('rejects if the schema would transform its own output again, and keeps the entry', async () => {
    const { cache, run } = await open()
    const schema = z.object({ price: z.number().transform((euros) => euros * 100), sold: z.number() })
    const products = cache.region('default', { schema })
    await run(products.set('tea', { price: 3, sold: 0 }))
    const sale = products.update('tea', (tea = { price: 0, sold: 0 }) => ({ ...tea, sold: tea.sold + 1 }))
    await expect(run(sale)).rejects.toMatchObject({ code: 'SERIALIZATION', outcome: 'none' })
    expect(await run(products.get('tea'))).toEqual({ price: 300, sold: 0 })
  })

  it.each([
    ['normalizes', z.string().trim(), ' tea ', 'tea'],
    ['adds a default', z.object({ sold: z.number().default(0) }), {}, { sold: 0 }],
    ['changes the type', z.string().transform(Number), '3', 3],
  ])('resolves with the value that a read returns if the schema %s', async (_, schema, input, output) => {
    const { cache, run } = await open()
    const region = cache.region<unknown>('default', { schema })
    await run(region.set('k', input))
    expect(await run(region.update('k', () => input))).toEqual(output)
    expect(await run(region.get('k'))).toEqual(output)
  })
})

describe('an update of a value that the client cannot read', () => {
  const formats: Record<string, RegionOptions<string[]>> = {
    plain: {},
    v1: { version: 'v1' },
    v2: { version: 'v2' },
    migrating: { version: 'v2', migrate: { v1: (items: string[]) => items } },
    narrow: { schema: z.array(z.string().startsWith('new')) },
  }

  it.each([false, true])(
    'rejects where a read misses, and keeps the entry (encryption: %s)',
    async (encrypts) => {
      const { cluster, run } = await open()
      const cache = await cluster.connect(encrypts ? { encryption: { keys: keysText('a') } } : {})
      let refusedCount = 0
      for (const written of ['plain', 'v1', 'v2'])
        for (const [name, format] of Object.entries(formats)) {
          const writer = cache.region<string[]>('default', formats[written])
          const reader = cache.region<string[]>('default', format)
          const key = `${written} for ${name}`
          await run(writer.set(key, ['old']))
          const isReadable = (await run(reader.get(key))) !== undefined
          const update = run(reader.update(key, (items = []) => [...items, 'new']))
          if (isReadable) {
            expect(await update, key).toEqual(['old', 'new'])
            continue
          }
          refusedCount++
          await expect(update, key).rejects.toMatchObject({
            code: 'SERIALIZATION',
            operation: 'update',
            message: expect.stringContaining('set or delete'),
          })
          expect(await run(writer.get(key)), key).toEqual(['old'])
        }
      expect(refusedCount).toBe(10)
    },
  )

  it('treats the record of a load that found nothing as no value', async () => {
    const { cache, run } = await open()
    await run(cache.getOrSet('k', () => undefined, { negativeTtl: '1m' }))
    expect(await run(cache.update<number>('k', (count = 0) => count + 1))).toBe(1)
  })
})

describe('an update of a counter', () => {
  it('leaves a counter, also under a version and encryption', async () => {
    const { cluster, cache, run } = await open()
    const encrypting = await cluster.connect({ encryption: { keys: keysText('a') } })
    for (const client of [cache, encrypting, cache.region('default', { version: 'v1' })]) {
      await run(cache.delete('k').then(() => cache.increment('k', 10)))
      const halve = () => client.update<number>('k', (count = 0) => count / 2)
      expect(await run(Promise.all([halve(), halve()]))).toEqual([5, 2.5])
      expect(await run(cache.increment('k'))).toBe(3.5)
    }
  })

  it('loses no concurrent increment', async () => {
    const { cluster, cache, run } = await open()
    const distant = await cluster.connect({}, 'distant')
    cluster.network.setRoundTrip('distant', 20)
    await run(cache.increment('k'))
    const change = (count = 0) => {
      if (count === 1) void cache.increment('k')
      return count * 10
    }
    expect(await run(distant.update<number>('k', change))).toBe(20)
  })

  it.each<[unknown, UpdateOptions]>([
    ['5', {}],
    [Number.NaN, {}],
    [2 ** 53, {}],
    [5, { tags: 'a' }],
    [5, { accessControl: { roles: ['a'] } }],
    [5, { encryption: true }],
  ])('refuses the value %o with the options %o', async (value, options) => {
    const { cluster, run } = await open()
    const cache = await cluster.connect({ encryption: { keys: keysText('a') } })
    await run(cache.increment('k'))
    await expect(run(cache.update('k', () => value, options))).rejects.toMatchObject({ code: 'WRONG_TYPE' })
    expect(await run(cache.increment('k'))).toBe(2)
  })

  it('checks the result against the schema', async () => {
    const { cache, run } = await open()
    const stock = cache.region('default', { schema: z.number().min(0) })
    await run(cache.increment('k'))
    await expect(run(stock.update('k', () => -1))).rejects.toMatchObject({ code: 'SERIALIZATION' })
  })
})

it('refuses to replace a Redis hash or a rate limit, but may delete them', async () => {
  const { cluster, cache, run } = await open()
  const redis = (await simulatedProxy(cluster)).connect()
  await run(redis.all('HSET hash a 1', `HSET compressed a ${'x'.repeat(20_000)}`))
  await run(cache.rateLimit('limit', { limit: 1, window: '1m' }))
  for (const key of ['hash', 'compressed', 'limit']) {
    await expect(run(cache.update(key, () => ({ a: '2' })))).rejects.toMatchObject({ code: 'WRONG_TYPE' })
    const calls = [cache.update(key, (_, context) => context.delete()), cache.update(key, () => 'new')]
    expect(await run(Promise.all(calls))).toEqual([undefined, 'new'])
  }
})

describe('the limits of an update', () => {
  it.each<[string, unknown]>([
    ['too many tags', { tags: names(65) }],
    ['too many tags and roles', { tags: names(60), accessControl: { roles: names(5) } }],
    ['an invalid ttl', { ttl: 'soon' }],
    ['an invalid grace period', { grace: 'long' }],
    ['an invalid durability', { durability: 'some' }],
    ['an invalid replication', { replication: 0 }],
    ['encryption without keys', { encryption: true }],
  ])('refuse %s before the function runs', async (_, options) => {
    const { cache, run } = await open()
    const change = vi.fn(() => 1)
    await expect(run(cache.update('k', change, options as UpdateOptions))).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
    })
    expect(change).not.toHaveBeenCalled()
  })

  it('fail only the call whose roles do not fit beside the tags of the entry', async () => {
    const { cache, run } = await open()
    await run(cache.set('k', 0, { tags: names(64) }))
    const accessControl = { roles: ['a'] }
    const calls = [
      cache.update('k', () => 1, { accessControl }),
      cache.update('k', (_, context) => context.skip(), { accessControl }),
    ]
    expect(await run(Promise.allSettled(calls))).toMatchObject([
      { reason: { code: 'INVALID_ARGUMENT' } },
      { value: 0 },
    ])
  })
})
