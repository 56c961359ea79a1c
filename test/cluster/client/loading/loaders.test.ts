/** Tests the arguments and results of loaders and wrapped functions, and when their values are stored. */

import { runInNewContext } from 'node:vm'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import type { Cache } from '../../../../src/client/cache.ts'
import type { NotStored } from '../../../../src/client/connection/connection-status.ts'
import { createTestCluster, type TestCluster } from '../../../../src/testing/test-cluster.ts'

let cluster: TestCluster
let cache: Cache
beforeEach(async () => {
  cluster = await createTestCluster({ nodes: 1 })
  cache = await cluster.connect()
  cache.on('loaderError', () => {})
})
afterEach(() => {
  cluster.close()
  vi.restoreAllMocks()
})

const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)
const later = <T>(ms: number, value: T) =>
  new Promise<T>((resolve) => cluster.time.after(ms, () => resolve(value)))
const refusal = (text: string) => ({ code: 'INVALID_ARGUMENT', message: expect.stringContaining(text) })

async function stale(value: unknown): Promise<void> {
  await run(cache.set('k', value, { ttl: 10, grace: '1h' }))
  await cluster.time.advance(50)
}

describe('loading over a stale entry', () => {
  it('the stale entry is kept if the loader calls skip(), and removed if the loader finds nothing', async () => {
    await stale('old')
    await run(cache.getOrSet('k', ({ skip }) => void skip(), { grace: '1h' }))
    expect(await run(cache.get('k', { allowStale: true }))).toBe('old')
    await run(cache.getOrSet('k', () => undefined))
    expect(await run(cache.getEntry('k', { allowStale: true }))).toBeUndefined()
  })

  it('a load that finds nothing does not remove a value that was written during the load', async () => {
    await stale('old')
    const load = cache.getOrSet('k', () => later(100, undefined))
    await cluster.time.advance(50)
    await run(cache.set('k', 'new'))
    await run(load)
    expect(await run(cache.get('k'))).toBe('new')
  })

  it('the caller and the loader get separate copies of the stale value', async () => {
    await stale({ list: [] })
    const got = await run(
      cache.getOrSet<{ list: number[] }>('k', ({ previous }) => later(900, previous?.value as never), {
        grace: '1h',
      }),
    )
    got.list.push(1)
    await cluster.time.advance(1000)
    expect(await run(cache.get('k'))).toEqual({ list: [] })
  })
})

describe('a load', () => {
  it('still stores its value after the client process was paused, if no other client has asked for the key', async () => {
    const load = cache.getOrSet(
      'k',
      () => new Promise((resolve) => cluster.clientHost('app').after(3000, () => resolve('slow'))),
    )
    await cluster.time.advance(50)
    cluster.clientHost('app').pause()
    await cluster.time.advance(3500)
    cluster.clientHost('app').resume()
    await run(load)
    expect(await run(cache.get('k'))).toBe('slow')
  })

  it('emits loaderError and is not retried at once if the loader throws an AbortError', async () => {
    await stale('old')
    const failed = vi.fn()
    cache.on('loaderError', failed)
    const load = vi.fn(() => Promise.reject(AbortSignal.abort().reason))
    for (let i = 0; i < 3; i++) expect(await run(cache.getOrSet('k', load, { grace: '1h' }))).toBe('old')
    await cluster.time.advance(10)
    expect([load.mock.calls.length, failed.mock.calls.length]).toEqual([1, 1])
  })

  it('blocks other callers in its process for at most 30 s, even if the loader hangs', async () => {
    void cache.getOrSet('k', () => new Promise(() => {}))
    await cluster.time.advance(5000)
    expect(await run(cache.getOrSet('k', () => 'own'))).toBe('own')
  })

  it('emits a notStored event with the reason if the loaded value is not stored', async () => {
    const events: NotStored[] = []
    cache.on('notStored', (event) => events.push(event))
    await run(cache.getOrSet('superseded', () => cache.delete('superseded')))
    await run(cache.getOrSet('late', () => later(31_000, 1)))
    await run(cache.getOrSet('refused', () => Symbol()))
    cluster.network.cut('app', cluster.nodes[0]?.host.name as string)
    await run(cache.getOrSet('unavailable', () => 1))
    await cluster.time.advance(10)
    expect(events.map(({ key, reason }) => `${key} ${reason}`)).toEqual(
      ['superseded', 'late', 'refused', 'unavailable'].map((reason) => `${reason} ${reason}`),
    )
  })
})

describe('the loader of getOrSetMany', () => {
  const rows = (keys: readonly string[]): string[] => keys.map((key) => `row ${key}`)

  it('may reorder the array of requested keys only if it returns the values in a Map', async () => {
    const sorted = (keys: readonly string[]): string[] => (keys as string[]).sort().reverse()
    await expect(
      run(cache.getOrSetMany(['a', 'c', 'b'], (keys) => rows(sorted(keys)))),
    ).rejects.toMatchObject(refusal('order of its keys'))
    expect(await run(cache.keys())).toEqual([])
    const byKey = cache.getOrSetMany(
      ['a', 'c', 'b'],
      (keys) => new Map(sorted(keys).map((key) => [key, `row ${key}`])),
    )
    expect(await run(byKey)).toEqual(rows(['a', 'c', 'b']))
  })

  it('is rejected if it returns a Map whose keys are numbers instead of the requested strings', async () => {
    const byNumber = cache.getOrSetMany(['1'], () => new Map([[1, 'row']]) as never, { negativeTtl: '1m' })
    await expect(run(byNumber)).rejects.toMatchObject(refusal('keys of type number'))
    expect(await run(cache.has('1'))).toBe(false)
  })
})

describe('a wrapped function', () => {
  it('receives the "this" value of the call, as does the function that computes the cache key', async () => {
    const find = cache.wrap(
      function (this: { tenant: string }, id: number) {
        return `${this.tenant} ${id}`
      },
      {
        key(this: { tenant: string }, id: number) {
          return `${this.tenant}:${id}`
        },
      },
    )
    expect(await run(Promise.all([find.call({ tenant: 'a' }, 1), find.call({ tenant: 'b' }, 1)]))).toEqual([
      'a 1',
      'b 1',
    ])
  })

  it('fails if a later mutation of an argument changes the cache key of a running call', async () => {
    const find = cache.wrap(({ id }: { id: number }) => id, { key: ({ id }) => `user:${id}` })
    const query = { id: 1 }
    const found = find(query)
    query.id = 2
    await expect(run(found)).rejects.toMatchObject(refusal('was changed after the call'))
    expect(await run(cache.keys())).toEqual([])
  })

  it('fails if a later mutation of "this" changes the cache key of a running call', async () => {
    const session = {
      user: 'Ada',
      orders: cache.wrap(
        function (this: { user: string }) {
          return this.user
        },
        {
          key(this: { user: string }) {
            return this.user
          },
        },
      ),
    }
    const found = session.orders()
    session.user = 'Bob'
    await expect(run(found)).rejects.toMatchObject(refusal('was changed after the call'))
    expect(await run(cache.keys())).toEqual([])
  })

  it.each([1, null, 'Ada', { user: 'Ada' }, () => 'Ada'])(
    'with a fixed key rejects the argument %o, whether or not the key has an entry',
    async (argument) => {
      const fixed = cache.wrap((user: unknown = 'guest') => `orders of ${user}`, { key: 'orders' })
      await expect(run(fixed(argument))).rejects.toMatchObject(refusal('was called with arguments'))
      expect([await run(fixed()), await run(fixed(undefined))]).toEqual([
        'orders of guest',
        'orders of guest',
      ])
      await expect(run(fixed(argument))).rejects.toMatchObject(refusal('was called with arguments'))
    },
  )

  it('with a fixed key can be a method, but fails if it uses "this"', async () => {
    const session = {
      user: 'Ada',
      motto: cache.wrap(() => 'hello', { key: 'motto' }),
      orders: cache.wrap(
        function (this: { user: string }) {
          return this.user
        },
        { key: 'orders' },
      ),
    }
    expect(await run(session.motto())).toBe('hello')
    await expect(run(session.orders())).rejects.toMatchObject(refusal('uses `this`'))
    expect(await run(cache.keys())).toEqual(['motto'])
  })

  it.each([{ id: 1 }, new Headers({ id: '1' })])(
    'rejects a key that is made of the object %o',
    async (query) => {
      const byObject = cache.wrap((given: object) => given, { key: (given) => `user:${given}` })
      await expect(run(byObject(query))).rejects.toMatchObject(refusal('same for all objects'))
    },
  )
})

describe('an Error that the loader of getOrSetMany returns for a key', () => {
  const error = new Error('no access to b')

  it.each([
    ['an array', error, (failure: Error) => [1, failure]],
    [
      'a Map',
      error,
      (failure: Error) =>
        new Map<string, number | Error>([
          ['a', 1],
          ['b', failure],
        ]),
    ],
    [
      'an array of another realm',
      runInNewContext('new Error("no")') as Error,
      (failure: Error) => [1, failure],
    ],
  ])('in %s rejects the call, and only the other keys are stored', async (_, failure, resultWith) => {
    await expect(run(cache.getOrSetMany(['a', 'b'], () => resultWith(failure)))).rejects.toBe(failure)
    await cluster.time.advance(100)
    expect(await run(cache.mget(['a', 'b']))).toEqual([1, undefined])
  })

  it('is replaced by the stale value or the fallback of that key', async () => {
    await stale('old')
    const options = { grace: '1h', fallback: 'fallback' } as const
    const load = (keys: readonly string[]) => keys.map((key) => (key === 'a' ? 'new' : error))
    expect(await run(cache.getOrSetMany(['a', 'b', 'k'], load, options))).toEqual(['new', 'fallback', 'old'])
  })
})

it.each<[string, () => Promise<unknown>]>([
  ['increment', () => cache.increment('k', 1, { accessControl: { roles: ['a'] } } as never)],
  [
    'a batch',
    () =>
      cache
        .batch()
        .set('k', 1)
        .execute({ encryption: true } as never)
        .then(([first]) => first?.ok || Promise.reject(first?.error)),
  ],
  ['set', () => cache.set('k', 1, { roles: ['a'] } as never)],
  ['a loader', () => cache.getOrSet('k', ({ set }) => set({ encrypt: true } as never) ?? 1)],
])('%s rejects a security option that it does not support, instead of ignoring it', async (_, call) => {
  await expect(run(call())).rejects.toMatchObject(refusal('would not protect anything'))
  expect(await run(cache.has('k'))).toBe(false)
})
