/**
 * Tests the TypeScript types of calls. Most assertions in this file are checked by the compiler, in `npm run check --
 * types`.
 */

import { describe, expect, expectTypeOf, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import type { Loader } from '../../../src/client/loading/load-options.ts'
import type { Entry } from '../../../src/client/operations/entry.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster({ nodes: 1 })

interface User {
  readonly name: string
}

describe('the type of a value', () => {
  it('can be given as a type argument of a single call', async () => {
    const { cache, run } = await open()
    const ada: User = { name: 'Ada' }
    await run(cache.set('user:1', ada))

    const user = await run(cache.get<User>('user:1'))
    expectTypeOf(user).toEqualTypeOf<User | undefined>()
    expect(user?.name).toBe('Ada')

    const entry = await run(cache.getEntry<User>('user:1'))
    expectTypeOf(entry).toEqualTypeOf<Entry<User> | undefined>()
    expect(entry?.value.name).toBe('Ada')

    const users = await run(cache.mget<User>(['user:1', 'user:2']))
    expectTypeOf(users).toEqualTypeOf<(User | undefined)[]>()
    expect(users.map((one) => one?.name)).toEqual(['Ada', undefined])

    const other = await run(cache.get<User>('user:2', { fallback: ada }))
    expect(other?.name).toBe('Ada')
  })

  it('defaults to the value type of the region if the call has no type argument', async () => {
    const { cache, run } = await open()
    const users = cache.region<User>('sessions')
    expectTypeOf(await run(users.get('a'))).toEqualTypeOf<User | undefined>()
    expectTypeOf(await run(users.getEntry('a'))).toEqualTypeOf<Entry<User> | undefined>()
    expectTypeOf(await run(users.mget(['a']))).toEqualTypeOf<(User | undefined)[]>()
    expectTypeOf(await run(users.get<number>('count'))).toEqualTypeOf<number | undefined>()
    expectTypeOf(await run(cache.get('a'))).toEqualTypeOf<unknown>()
    // @ts-expect-error a region with the value type User does not accept a number
    await run(users.set('a', 1))
  })
})

describe('the result type of get() with a fallback', () => {
  it('does not include undefined', async () => {
    const { cache, run } = await open()
    const users = cache.region<User>('sessions')
    const ada: User = { name: 'Ada' }
    expectTypeOf(await run(users.get('a', { fallback: ada }))).toEqualTypeOf<User>()
    expectTypeOf(await run(users.get('a', { fallback: () => ada }))).toEqualTypeOf<User>()
    expectTypeOf(await run(users.get('a', { fallback: async () => ada }))).toEqualTypeOf<User>()
    expectTypeOf(await run(cache.get<User>('a', { fallback: async () => ada }))).toEqualTypeOf<User>()
    expectTypeOf(await run(users.get('a', { fallback: null }))).toEqualTypeOf<User | null>()
    expectTypeOf(await run(users.get('a', { timeout: 50 }))).toEqualTypeOf<User | undefined>()
    expect(await run(users.get('a', { fallback: null }))).toBe(null)
  })
})

it('the result of ttl() can be passed as the ttl option under any compiler settings', async () => {
  const { cache, run } = await open()
  await run(cache.set('a', 1, { ttl: await run(cache.ttl('a')) }))
  expect(await run(cache.ttl('a'))).toBe(Number.POSITIVE_INFINITY)
})

it('a call that takes a function infers its result, or takes it from a type argument', async () => {
  const { cache, run } = await open()
  const find = async (_signal?: AbortSignal): Promise<User> => ({ name: 'Ada' })
  const results = await run(
    Promise.all([
      cache.getOrSet('plain', () => find()),
      cache.getOrSet('signal', ({ signal }) => find(signal)),
      cache.getOrSet<User>('previous', ({ previous }) => previous?.value ?? find()),
      cache.wrap(async (_id: number) => find(), { key: (id) => `wrapped:${id}` })(1),
      cache.withLock('lock', (lock) => find(lock.signal)),
    ]),
  )
  expectTypeOf(results).toEqualTypeOf<[User, User, User, User, User]>()
  expect(results.map(({ name }) => name)).toEqual(Array(5).fill('Ada'))

  const skipped = await run(cache.getOrSet('skip', async ({ key, skip }) => (key ? skip() : find())))
  expectTypeOf(skipped).toEqualTypeOf<User | undefined>()
  const many = await run(
    cache.getOrSetMany(['many'], (keys, { signal }) => Promise.all(keys.map(() => find(signal)))),
  )
  expectTypeOf(many).toEqualTypeOf<(User | undefined)[]>()
  const typed = await run(
    cache.region<User | null>('sessions').getOrSet('none', ({ previous }) => previous?.value ?? null),
  )
  expectTypeOf(typed).toEqualTypeOf<User | null>()
  expect([skipped, many, typed]).toEqual([undefined, [{ name: 'Ada' }], null])
})

it('a typed cache takes only loaders of its type, unless the call has a type argument', async () => {
  const { cache, run } = await open()
  const users = cache.region<User>('sessions')
  const loadNumber: Loader<number> = () => 42
  const mistakes = () => [
    // @ts-expect-error the loader returns a number
    users.getOrSet('a', () => 42),
    // @ts-expect-error a loader that takes its context returns a string
    users.getOrSet('a', async ({ key }) => key),
    // @ts-expect-error the loader returns numbers
    users.getOrSetMany(['a'], () => [42]),
    // @ts-expect-error the function returns a number
    users.wrap(() => 42, { key: 'a' }),
    // @ts-expect-error a function with arguments needs a function as its key
    users.wrap((name: string) => ({ name }), { key: 'a' }),
  ]
  expectTypeOf(mistakes).toBeFunction()
  // A second declaration of the methods, such as that of the other package, still fits a cache without a type.
  expectTypeOf<CacheClient<User>>().toExtend<Cache>()

  const find = (): User | undefined => undefined
  const results = await run(
    Promise.all([
      users.getOrSet('missing', find),
      users.getOrSet<number>('number', () => 42),
      cache.getOrSet('declared', loadNumber),
      users.getOrSetMany(['many'], (keys) => keys.map((key) => (key ? find() : new Error('no key')))),
    ]),
  )
  expectTypeOf(results).toEqualTypeOf<[User | undefined, number, number, (User | undefined)[]]>()
  expect(results).toEqual([undefined, 42, 42, [undefined]])
})

// Overloads that infer the result of a loader with a context would break the generic wrapper.
it('getOrSet can be wrapped, and called on a union of caches', async () => {
  const { cache, run } = await open()
  const wrapped: Cache['getOrSet'] = (key, load, options) => cache.getOrSet(`wrapped:${key}`, load, options)
  const timed = <A extends unknown[], R>(call: (...args: A) => R) => call
  const throughGeneric = timed(cache.getOrSet.bind(cache))('generic', async () => 1)
  expectTypeOf(throughGeneric).toEqualTypeOf<Promise<number>>()
  const either = [cache.region<string>('sessions'), cache.region<number>('sessions')]
  const calls = [
    throughGeneric,
    wrapped('k', () => 1),
    ...either.map((one) => one.getOrSet<number>('union', () => 1)),
  ]
  expect(await run(Promise.all(calls))).toEqual([1, 1, 1, 1])
})
