/**
 * Tests that a multi-key call takes effect before later calls on the same keys, whether the keys are passed as an
 * array, a set or an iterator.
 */

import { describe, expect, it } from 'vitest'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { openStored } from './stores/stored-cluster.ts'

const LISTS: (<T>(members: T[]) => Iterable<T>)[] = [
  (members) => members,
  (members) => new Set(members),
  (members) => members.values(),
]

describe.each([
  { nearCache: false, hasStore: false, keyPrefix: '' },
  { nearCache: true, hasStore: false, keyPrefix: 'p:' },
  { nearCache: false, hasStore: true, keyPrefix: 'p:' },
  { nearCache: true, hasStore: true, keyPrefix: '' },
])('with near cache $nearCache, store $hasStore and key prefix $keyPrefix', ({ hasStore, ...connect }) => {
  async function open() {
    const stored = await openStored({
      connect,
      region: hasStore ? { write: 'through' } : {},
    })
    const cache = hasStore ? stored.users : stored.copies
    await stored.run(cache.mset({ a: 1, b: 1, c: 1 }))
    await stored.run(cache.mget(['a', 'b', 'c']))
    return { ...stored, cache }
  }

  it('unawaited mset, mdelete, set and mget calls take effect in the order in which they were made', async () => {
    const { cache, run } = await open()
    for (const listOf of LISTS) {
      const writes = [
        cache.mset(
          listOf<[string, number]>([
            ['a', 2],
            ['b', 2],
            ['c', 2],
          ]),
        ),
        cache.mdelete(listOf(['a', 'b'])),
        cache.set('a', 3),
      ]
      expect(await run(cache.mget(listOf(['c', 'b', 'a'])))).toEqual([2, undefined, 3])
      await run(Promise.all(writes))
    }
  })

  it('mdelete deletes each key as soon as a slow iterator yields it, so a later write of that key survives', async () => {
    const { cache, run, time } = await open()
    async function* keys(): AsyncGenerator<string> {
      yield* ['a', 'b']
      await sleep(time, 5000)
      yield 'c'
    }
    const deleting = cache.mdelete(keys())
    await time.advance(100)
    await run(cache.mset({ a: 2, c: 2 }))
    expect.soft(await run(cache.get('b'))).toBeUndefined()
    expect(await run(deleting)).toBe(3)
    expect(await run(cache.mget(['a', 'b', 'c']))).toEqual([2, undefined, undefined])
  })

  it('mdelete reports how many keys it has deleted when its iterator of keys throws', async () => {
    const { cache, run, failure } = await open()
    async function* keys(): AsyncGenerator<string> {
      yield 'a'
      throw new Error('the cursor is closed')
    }
    expect(await failure(cache.mdelete(keys()))).toMatchObject({ code: 'INVALID_ARGUMENT', done: 1 })
    expect(await run(cache.get('a'))).toBeUndefined()
  })

  it('mdelete stops reading a slow iterator once the call is aborted', async () => {
    const { cache, time, failure } = await open()
    const abort = new AbortController()
    async function* keys(): AsyncGenerator<string> {
      for (;;) {
        yield 'a'
        await sleep(time, 1000)
        abort.abort()
      }
    }
    expect(await failure(cache.mdelete(keys(), { signal: abort.signal }))).toMatchObject({
      code: 'ABORTED',
      done: 1,
    })
  })
})
