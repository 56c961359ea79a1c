/** Tests the place of `update` among the other calls of its client, against a cluster on virtual time. */

import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { isFull } from '../../support/runner/test-size.ts'

/** Starts a cluster with a client that is 20 ms away, and another one close by. */
async function open(options: ConnectOptions = {}) {
  const cluster = await createTestCluster({ network: { latencyMinMs: 0.1, latencyMaxMs: 0.1, slowShare: 0 } })
  onTestFinished(() => cluster.close())
  const [far, other] = [await cluster.connect(options, 'far'), await cluster.connect({}, 'other')]
  await cluster.run(Promise.all([far.keys(), other.keys()]))
  cluster.network.setRoundTrip('far', 20)
  const delayed = <T>(ms: number, call: () => Promise<T>) =>
    new Promise<T>((resolve) => cluster.time.after(ms, () => resolve(call())))
  return { cluster, far, other, delayed, run: <T>(promise: Promise<T>) => cluster.run(promise) }
}

const add = (cache: Cache, key: string, item: unknown, options = {}) =>
  cache.update<unknown[]>(key, (items = []) => [...items, item], options)

const times = <T>(count: number, make: (at: number) => T) =>
  Array.from({ length: count }, (_, at) => make(at))

const INVALIDATIONS: Readonly<Record<string, (cache: Cache, key: string) => Promise<unknown>>> = {
  tags: (cache) => cache.invalidateTags('x'),
  staleTags: (cache) => cache.invalidateTags('x', { mode: 'stale' }),
  pattern: (cache, key) => cache.invalidate('pattern', `${key}*`),
  cascade: (cache, key) => cache.invalidate('cascade', key),
  clear: (cache) => cache.clear(),
}

describe('an invalidation after updates that nobody awaits', () => {
  const CALLS: Readonly<Record<string, (cache: Cache, key: string, at: number) => Promise<unknown>>> = {
    add,
    addWithX: (cache, key, at) => add(cache, key, at, { tags: 'x' }),
    addWithY: (cache, key, at) => add(cache, key, at, { tags: 'y' }),
    setWithX: (cache, key, at) => cache.set(key, [at], { tags: 'x' }).then(() => {}),
    skip: (cache, key) => cache.update(key, (_, context) => context.skip()),
    remove: (cache, key) => cache.update(key, (_, context) => context.delete()),
    get: (cache, key) => cache.get(key),
    has: (cache, key) => cache.has(key),
    mget: (cache, key) => cache.mget(['other', key, key]),
  }

  it.each([false, true])('gives the results of awaited calls, with nearCache: %s', async (nearCache) => {
    const { far, run } = await open({ nearCache })
    let keyCount = 0
    const play = async (names: readonly string[], invalidation: string, isAwaited: boolean) => {
      const key = `key:${keyCount++}:`
      await run(far.set(key, ['first'], { tags: 'x' }).then(() => far.get(key)))
      const calls = []
      for (const [at, name] of [...names, 'add'].entries()) {
        const call = CALLS[name]?.(far, key, at) as Promise<unknown>
        calls.push(isAwaited ? await run(call) : call)
      }
      const [results] = await run(Promise.all([Promise.all(calls), INVALIDATIONS[invalidation]?.(far, key)]))
      return [results, await run(far.get(key))]
    }
    const property = fc.property(
      fc.array(fc.constantFrom(...Object.keys(CALLS)), { maxLength: 10 }),
      fc.constantFrom(...Object.keys(INVALIDATIONS)),
      async (names, invalidation) => {
        expect(await play(names, invalidation, false)).toEqual(await play(names, invalidation, true))
      },
    )
    await fc.assert(property, { numRuns: isFull ? 500 : 30 })
  })

  it.each(Object.keys(INVALIDATIONS))(
    'loses no change and spares none if another client competes: %s',
    async (name) => {
      const { far, other, delayed, run } = await open()
      for (let ms = 5; ms <= 125; ms += isFull ? 5 : 15) {
        const key = `key:${ms}:`
        const tagged = { tags: 'x' }
        const [first, , second, , third] = await run(
          Promise.all([
            add(far, key, 'first'),
            far.getEntry(key),
            add(far, key, 'second', tagged),
            INVALIDATIONS[name]?.(far, key),
            delayed(ms, () => add(other, key, 'third')),
          ]),
        )
        const isThirdLast = third.length === 1 && !first.includes('third')
        const lengths = [first, second, ...(isThirdLast ? [] : [third])].map((items) => items.length)
        expect(lengths.toSorted(), `after ${ms} ms`).toEqual(isThirdLast ? [1, 2] : [1, 2, 3])
        expect((await run(other.get(key))) ?? [], `after ${ms} ms`).not.toContain('second')
      }
    },
  )

  it('does not wait for an update of a key that its pattern leaves out, and can be aborted', async () => {
    const { far, run } = await open()
    const [ended, abort] = [[] as string[], new AbortController()]
    const updates = times(8, (at) => [far.touch('k'), add(far, 'k', at)]).flat()
    const calls = [
      Promise.all(updates).then(() => ended.push('updates')),
      far.invalidate('pattern', 'page:*').then(() => ended.push('pattern')),
      far.clear({ signal: abort.signal }).catch(({ code }) => ended.push(code)),
    ]
    abort.abort()
    await run(Promise.all(calls))
    expect(ended).toEqual(['ABORTED', 'pattern', 'updates'])
  })

  it('does not make a write older than an earlier invalidation of the same tag', async () => {
    const { far, run } = await open()
    for (const tag of ['x', 'y'])
      await run(far.set('k', [0], { tags: tag }).then(() => far.invalidateTags(tag)))
    await run(Promise.all([add(far, 'k', 1), far.set('k', [2]), add(far, 'k', 3), far.invalidateTags('x')]))
    expect(await run(far.get('k', { tags: 'y' }))).toEqual([2, 3])
  })
})

describe('reads between updates that nobody awaits', () => {
  const count = (cache: Cache, options = {}) => cache.update<number>('k', (sum = 0) => sum + 1, options)
  const codeOf = (call: Promise<unknown>) => call.catch(({ code }) => code)

  it.each<[string, ConnectOptions, (cache: Cache) => Promise<unknown>]>([
    ['get', {}, (cache) => cache.get('k')],
    ['get with a near cache', { nearCache: true }, (cache) => cache.get('k')],
    ['a linearizable get', {}, (cache) => cache.get('k', { read: 'linearizable' })],
    ['mget', {}, (cache) => cache.mget(['other', 'k']).then((values) => values[1])],
  ])('see exactly the earlier updates, which share one write: %s', async (_, options, read) => {
    const { far, run } = await open(options)
    const before = await run(far.set('k', 0))
    const results = await run(Promise.all(times(50, () => Promise.all([count(far), read(far)]))))
    expect(results).toEqual(times(50, (at) => [at + 1, at + 1]))
    expect((await run(far.getEntry('k')))?.version.sequence).toBe(before.sequence + 1)
  })

  it('do not keep the updates from sharing one write if they may see later writes', async () => {
    const { far, run } = await open()
    const before = await run(far.set('k', 0))
    await run(
      Promise.all(
        times(20, () => [count(far), far.getOrSet('k', () => -1), far.get('k', { read: 'replica' })]).flat(),
      ),
    )
    expect(await run(far.getEntry('k'))).toMatchObject({
      value: 20,
      version: { sequence: before.sequence + 1 },
    })
  })

  it('go to the node if they ask for more durability than the updates have', async () => {
    const { far, run } = await open({ durability: 'one' })
    const before = await run(far.set('k', 0))
    await run(Promise.all([count(far), far.get('k', { read: 'majority' }), count(far)]))
    expect((await run(far.getEntry('k')))?.version.sequence).toBe(before.sequence + 2)
  })

  it('get the values of the attempt that was stored, each as a copy of its own', async () => {
    const { far, other, delayed, run } = await open()
    const calls = [
      add(far, 'k', 1),
      far.get('k'),
      far.get('k'),
      add(far, 'k', 2),
      delayed(15, () => add(other, 'k', 0)),
    ]
    const [, first, second, last] = await run(Promise.all(calls))
    expect([first, second, last]).toEqual([
      [0, 1],
      [0, 1],
      [0, 1, 2],
    ])
    expect(first).not.toBe(second)
  })

  it('keep their signals, and do not see an update that was aborted', async () => {
    const { far, run } = await open()
    const abort = new AbortController()
    const { signal } = abort
    const calls = [
      count(far),
      far.get('k', { signal }),
      count(far, { signal }),
      far.get('k'),
      count(far),
      far.get('k'),
      count(far, { signal }),
    ].map(codeOf)
    abort.abort()
    expect(await run(Promise.all(calls))).toEqual([1, 'ABORTED', 'ABORTED', 1, 2, 2, 'ABORTED'])
  })

  it('fail instead of seeing a later update if the write is not confirmed', async () => {
    const { cluster, far, delayed, run } = await open()
    const soon = { timeout: 200 }
    const calls = [count(far, soon), far.get('k'), count(far, soon)].map(codeOf)
    const release = await run(delayed(25, async () => cluster.network.hold(({ to }) => to === 'far')))
    cluster.time.after(300, release)
    expect(await run(Promise.all(calls))).toEqual(['OUTCOME_UNKNOWN', 'UNAVAILABLE', 'OUTCOME_UNKNOWN'])
    expect(await run(far.get('k'))).toBe(2)
  })
})

describe('the error about a busy key', () => {
  const messagesOf = async (calls: readonly Promise<unknown>[]) =>
    (await Promise.allSettled(calls)).flatMap((result) =>
      'reason' in result ? [result.reason.message as string] : [],
    )

  it.each<[string, ConnectOptions]>([
    ['timed out', { timeout: 500 }],
    ['maxPending', { maxPending: 401 }],
  ])("names the client's own updates if other calls keep them apart: %s", async (consequence, options) => {
    const { far, run } = await open(options)
    const calls = times(220, (at) => [add(far, 'k', at), far.getEntry('k')]).flat()
    const messages = (await run(messagesOf(calls))).filter((message) => message.includes('too busy'))
    expect(messages).toContainEqual(expect.stringContaining(consequence))
    for (const message of messages) expect(message).toContain('An update takes two round trips')
  })

  it('names the other clients if an update, and a read behind it, wait for a turn', async () => {
    const { cluster, far, other, delayed, run } = await open()
    const slow = await cluster.connect({}, 'slow')
    await run(slow.keys())
    cluster.network.setRoundTrip('slow', 200)
    // The slow client loses at 300 ms and holds the turn from 500 ms to 900 ms.
    const competitors = [add(slow, 'k', 'slow'), delayed(150, () => add(other, 'k', 'other'))]
    const calls = delayed(510, () =>
      messagesOf([add(far, 'k', 'far', { timeout: 200 }), far.get('k', { timeout: 150 })]),
    )
    expect((await run(Promise.all([calls, ...competitors])))[0]).toEqual([
      expect.stringContaining('waited in vain for its turn'),
      expect.stringContaining('had to wait for other clients'),
    ])
  })

  it('is not given if the node stops answering', async () => {
    const { cluster, far, delayed, run } = await open({ timeout: 500 })
    const messages = messagesOf([add(far, 'k', 1), far.getEntry('k'), add(far, 'k', 2)])
    await run(delayed(25, async () => cluster.network.hold(({ to }) => to === 'far')))
    expect(await run(messages)).toEqual(times(3, () => expect.not.stringContaining('too busy')))
  })
})
