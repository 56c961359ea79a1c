/** Tests regions with a Standard Schema validator. */

import { randomBytes } from 'node:crypto'
import * as v from 'valibot'
import { describe, expect, expectTypeOf, it, onTestFinished, vi } from 'vitest'
import { z } from 'zod'
import { resultsOfMset } from '../../../../src/client/operations/mset-results.ts'
import { type Cache, type ConnectOptions, connect, type Mismatch } from '../../../../src/index.ts'
import { shareCluster } from '../../../support/clients/client-on-cluster.ts'
import { keyNamed } from '../../../support/clients/encryption-keys.ts'
import { PATIENT } from '../../../support/runner/patience.ts'
import { sized } from '../../../support/runner/test-size.ts'

const open = shareCluster({ nodes: sized(1, 3) })
const User = z.object({ name: z.string(), roles: z.array(z.string()).default([]) })
const ADA = { name: 'Ada', roles: ['admin'] }
const CLIENTS: [string, ConnectOptions][] = [
  ['plain', {}],
  ['near cache', { nearCache: true }],
  ['encryption and near cache', { nearCache: true, encryption: { keys: [keyNamed('k1')] } }],
]

describe('a region with a schema', () => {
  it('takes its TypeScript value type from the schema', async () => {
    const { cache } = await open()
    expectTypeOf(cache.region('default', { schema: User })).toEqualTypeOf<Cache<z.output<typeof User>>>()
    expectTypeOf(cache.region('default', { schema: v.number() })).toEqualTypeOf<Cache<number>>()
  })

  it.for([
    ['Zod', User],
    ['Valibot', v.object({ name: v.string(), roles: v.array(v.string()) })],
  ] as const)(
    'rejects a value that violates a %s schema, and reports the path of the invalid field',
    async ([, schema]) => {
      const { cache, run, failure } = await open()
      const users = cache.region<unknown>('default', { schema })
      const wrong = { name: 'Ada', roles: ['admin', 7] }
      const refusal = {
        code: 'SERIALIZATION',
        key: 'a',
        message: expect.stringContaining('value.roles[1]: '),
      }
      expect(await failure(users.set('a', wrong))).toMatchObject(refusal)
      expect(await failure(users.getOrSet('a', () => wrong))).toMatchObject({ message: refusal.message })
      expect(await failure(users.set('a', undefined))).toMatchObject({ code: 'SERIALIZATION' })
      expect(() => users.atomic().set('a', wrong)).toThrow('value.roles[1]')
      expect((await run(resultsOfMset(users.mset({ a: wrong, b: ADA })))).get('a')).toMatchObject(refusal)
      expect(await run(cache.keys())).toEqual(['b'])
    },
  )

  it('throws SERIALIZATION if a failed conditional write would return an entry that violates the schema', async () => {
    const { cache, run, failure } = await open()
    await run(cache.set('a', 7))
    const write = cache.region('default', { schema: User }).set('a', ADA, { when: 'absent' })
    expect(await failure(write)).toMatchObject({ code: 'SERIALIZATION', outcome: 'none' })
  })

  it('refuses writes if the validator is asynchronous', async () => {
    const { cache, failure } = await open()
    const names = cache.region('default', { schema: z.string().refine(async () => true) })
    expect(await failure(names.set('a', 'Ada'))).toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining('asynchronous'),
    })
  })
})

describe.for(CLIENTS)('in a region with a schema (client: %s)', ([, options]) => {
  it.for([
    ['small', ''],
    ['compressed', 'a'.repeat(5000)],
    ['large', randomBytes(70_000)],
  ] as const)(
    'every read method treats a %s value that violates the schema as a miss, and counts a mismatch',
    async ([, padding]) => {
      const { cache, run, time } = await open(options)
      const users = cache.region('default', { schema: User })
      const mismatches: Mismatch[] = []
      cache.on('mismatch', (what) => mismatches.push(what))
      const reads = [
        () => users.get('a'),
        () => users.getEntry('a'),
        async () => (await users.mget(['a']))[0],
        async () => ((await users.batch().get('a').execute())[0] as { value: unknown }).value,
        () => users.getAndTouch('a'),
        () => users.getAndDelete('a'),
      ]
      await run(cache.set('a', { name: 7, padding }))
      for (const read of reads) {
        // This read without a schema puts the unvalidated value into the near cache.
        expect(await run(cache.get('a'))).toMatchObject({ name: 7 })
        if (options.nearCache) expect(users.peek('a')).toBeUndefined()
        expect(await run<unknown>(read())).toBeUndefined()
      }
      expect(await run(cache.has('a'))).toBe(false)
      expect((await run(users.stats())).mismatches).toBe(reads.length)
      expect(mismatches).toHaveLength(reads.length)
      expect(mismatches[0]).toMatchObject({ region: 'default', key: 'a', error: { code: 'SERIALIZATION' } })

      await run(cache.set('a', { name: 7, padding }))
      const load = vi.fn(() => new Promise<typeof ADA>((resolve) => void time.after(100, () => resolve(ADA))))
      const callers = Array.from({ length: 10 }, () => users.getOrSet('a', load))
      expect(await run(Promise.all(callers))).toEqual(Array(10).fill(ADA))
      expect(load).toHaveBeenCalledTimes(1)
      expect(await run(cache.get('a'))).toEqual(ADA)
    },
  )

  it('a schema transformation is applied exactly once, on both loads and hits', async () => {
    const { cache, run } = await open(options)
    const schema = z.object({ n: z.number().transform((n) => n * 2), at: z.date().default(new Date(5)) })
    const doubled = cache.region<unknown>('default', { schema })
    const output = { n: 2, at: new Date(5) }
    for (let i = 0; i < 3; i++) expect(await run(doubled.getOrSet('a', () => ({ n: 1 })))).toEqual(output)
    expect(await run(doubled.get('a'))).toEqual(output)
    expect(await run(cache.get('a'))).toEqual({ n: 1 })
  })

  it('counters, locks, messages and negative caching work as in a region without a schema', async () => {
    const { cache, run, time } = await open(options)
    const users = cache.region('default', { schema: User, version: 'v1' })
    expect(await run(users.increment('visits'))).toBe(1)
    expect(await run(cache.region('default', { schema: z.number(), version: 'v1' }).get('visits'))).toBe(1)
    expect(await run(users.withLock('a', () => 'held'))).toBe('held')
    const received: unknown[] = []
    await run(users.subscribe('news', (message) => void received.push(message)))
    await run(users.publish('news', { any: 'thing' }))
    await time.advance(10)
    expect(received).toEqual([{ any: 'thing' }])
    const load = vi.fn(() => undefined)
    for (let i = 0; i < 2; i++) await run(users.getOrSet('nobody', load, { negativeTtl: '1m' }))
    expect(load).toHaveBeenCalledTimes(1)
  })
})

describe('a near cache', () => {
  it('does not repeat schema validation on a hit, even through another region handle with the same schema', async () => {
    const { cache, run, requests } = await open({ nearCache: true })
    const check = vi.fn(() => true)
    const schema = z.object({ at: z.date() }).refine(check)
    await run(cache.set('a', { at: new Date(1) }))
    await run(cache.region('default', { schema }).get('a'))
    requests.length = 0
    for (let i = 0; i < 3; i++)
      expect(cache.region('default', { schema }).peek('a')).toEqual({ at: new Date(1) })
    expect(check).toHaveBeenCalledTimes(1)
    expect(requests).toEqual([])
  })

  it('validates the new values that nodes push in update mode', async () => {
    const { cache, run, connect, time } = await open({ nearCache: { mode: 'update' } })
    const users = cache.region('default', { schema: User })
    const writer = await connect()
    await run(writer.set('a', ADA))
    await run(users.get('a'))
    await run(writer.set('a', { name: 'Grace' }))
    await time.advance(50)
    expect(users.peek('a')).toEqual({ name: 'Grace', roles: [] })
    await run(writer.set('a', { name: 7 }))
    await time.advance(50)
    expect(users.peek('a')).toBeUndefined()
  })

  it('does not cache a value that the schema transforms into an uncopyable object, such as a URL', async () => {
    const { cache, run } = await open({ nearCache: true })
    const links = cache.region('default', { schema: z.string().transform((text) => new URL(text)) })
    await run(cache.set('a', 'https://example.com/'))
    for (let i = 0; i < 2; i++) expect(await run(links.get('a'))).toBeInstanceOf(URL)
  })
})

it('getOrSet does not reuse the unstored result of a concurrent load that has a different schema', async () => {
  const { cache, run } = await open()
  const skipping = cache.getOrSet('b', (context) => context.skip() ?? 7)
  const typed = cache.region('default', { schema: User }).getOrSet('b', () => ADA)
  expect((await run(Promise.all([skipping, typed])))[1]).toEqual(ADA)
})

it.for(['get', 'getAndDelete'] as const)(
  '%s validates a value against the schema even if the client must first fetch the decryption key',
  async (method) => {
    let keys = [keyNamed('k1')]
    const { cache, run, connect, time } = await open({ encryption: { keys: () => keys } })
    keys = [keyNamed('k2'), ...keys]
    await run((await connect({ encryption: { keys } })).set('a', 7))
    await time.advance(2000)
    const users = cache.region('default', { schema: User })
    expect(await run(method === 'get' ? users.get('a') : users.getAndDelete('a'))).toBeUndefined()
    expect((await run(cache.stats())).mismatches).toBe(1)
  },
)

it('watch() emits a "missed" event instead of a value that does not match the schema', async () => {
  const { cache, run } = await open({ keyPrefix: 'app:' })
  const watch = await run(cache.region('default', { schema: User }).watch('a'))
  const changes = watch[Symbol.asyncIterator]()
  await run(cache.set('a', 7))
  expect((await run(changes.next())).value).toMatchObject({ type: 'missed' })
  await run(cache.set('a', { name: 'Ada' }))
  expect((await run(changes.next())).value).toMatchObject({ value: { name: 'Ada', roles: [] } })
})

it('an embedded cache validates the values that it reads directly from its node', async () => {
  const cache = await connect({ ...PATIENT, embedded: true })
  onTestFinished(() => cache.close())
  const users = cache.region('default', { schema: User })
  await cache.mset({ a: 7, b: ADA })
  expect([await users.get('a'), await users.get('b')]).toEqual([undefined, ADA])
  expect((await users.stats()).mismatches).toBe(1)
})

it.for([
  [{ shema: User }, 'there are: schema, serializer'],
  [User, "region('users', { schema })"],
  [{ schema: { type: 'record' } }, 'Standard Schema'],
  [{ serializer: 'avro' }, 'serializer must be'],
  [{ version: 2 }, "'v1', 'v2'"],
  [{ version: 'v0' }, "'v1', 'v2'"],
  [{ migrate: {} }, 'migrate needs a version'],
  [{ version: 'v2', migrate: () => 1 }, 'a function for each older one'],
  [{ version: 'v2', migrate: { v2: () => 1 } }, 'no version before v2'],
  [{ version: 'v2', migrate: { v1: 1 } }, 'migrate.v1 must be a function'],
] as const)('invalid region options are rejected with a hint, case %#', async ([options, hint]) => {
  const { cache } = await open()
  expect(() => cache.region('default', options as never)).toThrow(hint)
})
