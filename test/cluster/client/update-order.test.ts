/** Tests the place of `update` among the other calls of its client, against a cluster on virtual time. */

import fc from 'fast-check'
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
  const after = <T>(ms: number, call: () => Promise<T>) =>
    new Promise<T>((resolve) => cluster.time.after(ms, () => resolve(call())))
  return { cluster, far, other, after, run: <T>(promise: Promise<T>) => cluster.run(promise) }
}

const add = (cache: Cache, key: string, item: unknown, options = {}) =>
  cache.update<unknown[]>(key, (items = []) => [...items, item], options)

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
    const property = fc.asyncProperty(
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
      const { far, other, after, run } = await open()
      for (let ms = 5; ms <= 125; ms += isFull ? 5 : 15) {
        const key = `key:${ms}:`
        const tagged = { tags: 'x' }
        const [first, , second, , third] = await run(
          Promise.all([
            add(far, key, 'first'),
            far.getEntry(key),
            add(far, key, 'second', tagged),
            INVALIDATIONS[name]?.(far, key),
            after(ms, () => add(other, key, 'third')),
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
    const updates = Array.from({ length: 8 }, (_, at) => far.touch('k') && add(far, 'k', at))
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
    await run(far.invalidateTags('x').then(() => far.invalidateTags('y')))
    await run(
      Promise.all([
        add(far, 'k', 1),
        far.set('k', [2], { tags: 'y' }),
        add(far, 'k', 3),
        far.invalidateTags('x'),
      ]),
    )
    expect(await run(far.get('k'))).toEqual([2, 3])
  })
})
