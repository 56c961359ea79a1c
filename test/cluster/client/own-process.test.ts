/**
 * Tests how a client interacts with the rest of its process: self-deadlocks, async contexts, starvation of the event
 * loop, and closing.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'

let cache: Cache
beforeEach(async () => {
  cache = await connect({ ...PATIENT, embedded: { memory: '64mb' }, nearCache: true })
})
afterEach(() => cache.close())

const SELF_DEADLOCK_ERROR = { message: expect.stringContaining('would wait for itself') }

describe.concurrent('self-deadlock detection', () => {
  const own = (): Promise<Cache> => connect({ ...PATIENT, embedded: { memory: '16mb' } })
  const nested: Readonly<Record<string, (one: Cache) => Promise<unknown>>> = {
    'a loader that requests its own key': (one) => one.getOrSet('k', () => one.getOrSet('k', () => 1)),
    'a getOrSetMany loader that requests one of its own keys': (one) =>
      one.getOrSetMany(['a', 'b'], async () => [1, await one.getOrSet('a', () => 2)]),
    'a loader that requests the stale key that it is refreshing': async (one) => {
      await one.set('k', 'old', { grace: '1h' })
      await one.delete('k', { mode: 'stale' })
      return new Promise((resolve, reject) => {
        void one.getOrSet('k', () => one.getOrSet('k', () => 1, { grace: '1h' }).then(resolve, reject), {
          grace: '1h',
        })
      })
    },
    'two loaders that need each other': (one) => {
      const needs = (key: string, other: string): Promise<unknown> =>
        one.getOrSet(key, () => sleep(20).then(() => one.getOrSet(other, () => needs(other, key))))
      return Promise.all([needs('a', 'b'), needs('b', 'a')])
    },
    'a nested withLock call for the same lock': (one) =>
      one.withLock('k', () => one.withLock('k', () => 1, { waitTimeout: '1h' })),
    'close({ drain: true }) from inside a loader': (one) =>
      one.getOrSet('k', () => one.close({ drain: true })),
  }
  it.each(Object.keys(nested))('rejects %s', async (name) => {
    await using one = await own()
    await expect(nested[name]?.(one)).rejects.toMatchObject(SELF_DEADLOCK_ERROR)
  })

  it('rejects a loader that asks for its own key even if the cluster is unreachable', async () => {
    await using away = await connect({ nodes: ['127.0.0.1:1'], lazy: true, timeout: 100 })
    await expect(away.getOrSet('k', () => away.getOrSet('k', () => 1))).rejects.toMatchObject(
      SELF_DEADLOCK_ERROR,
    )
  })

  it('lets a call wait for an unrelated loader, or for a lock that the enclosing call will release', async () => {
    await using one = await own()
    const slow = one.getOrSet('k', () => sleep(700, 1))
    expect(await one.getOrSet('outer', () => one.getOrSet('k', () => 2))).toBe(await slow)
    let later: Promise<number> | undefined
    await one.withLock('k', () => {
      later = one.withLock('k', () => 3)
    })
    expect(await later).toBe(3)
  })
})

it('loaders inherit the AsyncLocalStorage context of their caller, but message handlers and listeners do not', async () => {
  const request = new AsyncLocalStorage<string>()
  const seen: Record<string, string | undefined> = {}
  const note = (name: string) => (): string => {
    seen[name] = request.getStore()
    return name
  }
  await request.run('first', () => cache.subscribe('news', note('handler')))
  cache.on('invalidation', note('listener'))
  await cache.set('k', 1)
  await cache.get('k')
  await Promise.all([
    request.run('second', () => Promise.all([cache.publish('news', 1), cache.delete('k')])),
    request.run('third', () => cache.getOrSet('one', () => sleep(100).then(note('loader')))),
    request.run('fourth', () =>
      cache.getOrSetMany(['one', 'two'], (keys) => keys.map(note('loader of many'))),
    ),
  ])
  await until(() => 'handler' in seen && 'listener' in seen)
  expect(seen).toStrictEqual({
    handler: undefined,
    listener: undefined,
    loader: 'third',
    'loader of many': 'fourth',
  })
})

it('message handlers do not inherit the async context of the request during which the client was created', async () => {
  vi.resetModules()
  const { CacheSource } = await import('../../../src/integrations/cache-source.ts')
  const request = new AsyncLocalStorage<string>()
  await using own = await request.run('first', () =>
    new CacheSource({ ...PATIENT, embedded: { memory: '16mb' } }, 'a test').cache(),
  )
  const seen: (string | undefined)[] = []
  await own.subscribe('news', () => seen.push(request.getStore()))
  await own.publish('news', 1)
  await until(() => seen.length > 0)
  expect(seen).toEqual([undefined])
})

it.each<[string, () => Promise<unknown>]>([
  ['get', () => cache.get('k')],
  ['get with options', () => cache.get('k', { timeout: '30s' })],
  ['has', () => cache.has('k')],
  ['mget', () => cache.mget(['k'])],
  ['getOrSet', () => cache.getOrSet('k', () => 2)],
])('a tight loop of near-cache hits through %s lets timers run', async (_, call) => {
  await cache.set('k', 1)
  await cache.get('k')
  let timers = 0
  const timer = setInterval(() => timers++, 1)
  for (let made = 0; timers < 5 && made < 3_000_000; made++) await call()
  clearInterval(timer)
  expect(timers).toBeGreaterThanOrEqual(5)
})

it('a near cache allocates no memory for unused capacity, and enforces maxEntries', async () => {
  const before = process.memoryUsage().arrayBuffers
  await using large = await connect({
    nodes: ['127.0.0.1:1'],
    lazy: true,
    nearCache: { maxEntries: 10_000_000 },
  })
  expect(large.peek('k')).toBeUndefined()
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(20e6)
  await using small = await connect({
    ...PATIENT,
    embedded: { memory: '16mb' },
    nearCache: { maxEntries: 2, maxStaleness: '1m' },
  })
  await small.mset({ a: 1, b: 2, c: 3 })
  for (const key of ['a', 'b', 'c']) await small.get(key)
  expect(['a', 'b', 'c'].map((key) => small.peek(key))).toEqual([undefined, 2, 3])
})

describe('close({ drain: true })', () => {
  it('waits for running writes, loaders, withLock callbacks and multi-step calls', async () => {
    const entries = Array.from({ length: 3000 }, (_, i) => [`k${i}`, i] as const)
    const calls = Promise.all([
      cache.set('k', 1),
      cache.mset(entries).then(() => cache.invalidate('pattern', 'k1*')),
      cache.getOrSet('slow', () => sleep(100).then(() => cache.get('k'))),
      cache.withLock('lock', () => sleep(150, 'done')),
    ])
    await cache.watch('k')
    await cache.close({ drain: true, timeout: '1h' })
    expect((await calls).slice(2)).toEqual([1, 'done'])
    expect(cache.status).toBe('closed')
  })

  it('waits for a loader that continues in the background after its caller got a stale value', async () => {
    await cache.set('k', 'old', { grace: '1h' })
    await cache.delete('k', { mode: 'stale' })
    const load = vi.fn(() => sleep(300, 'new'))
    await cache.getOrSet('k', load, { grace: '1h', softTimeout: 1 })
    await cache.close({ drain: true, timeout: '1h' })
    expect(load).toHaveResolvedWith('new')
  })

  it('closes the client after its timeout even if a loader hangs', async () => {
    void cache.getOrSet('k', () => new Promise(() => {})).catch(() => {})
    await cache.close({ drain: true, timeout: 50 })
    expect(cache.status).toBe('closed')
  })
})
