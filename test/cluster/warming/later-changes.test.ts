/** Tests that a row does not come back if it changes, and its entry is removed, after its source has read it. */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { Warmer } from '../../../src/warming/index.ts'
import {
  type ClientOnCluster,
  openOwnCluster,
  shareCluster,
} from '../../support/clients/client-on-cluster.ts'

type Removal = (own: Cache, other: Cache) => Promise<unknown>

const open = shareCluster({})
const CHANGED = '{a}:changed'
const KEYS = ['{a}:first', CHANGED, 'last']
const FILLERS = Array.from({ length: 1100 }, (_, i) => `filler${i}`)
const REMOVALS: Readonly<Record<string, Removal>> = {
  delete: (own) => own.delete(CHANGED),
  'a stale delete': (own) => own.delete(CHANGED, { mode: 'stale' }),
  evict: (own) => own.evict(CHANGED),
  getAndDelete: (own) => own.getAndDelete(CHANGED),
  'a long mdelete': (own) => own.mdelete([...FILLERS, CHANGED]),
  'an atomic group': (own) => own.atomic().delete('{a}:other').delete(CHANGED).execute(),
  'a set that expires': (own) => own.set(CHANGED, 'new', { ttl: '1ms' }),
  'an invalidation by pattern': (own) => own.invalidate('pattern', '*:chang*'),
  'a cascade': (own) => own.invalidate('cascade', CHANGED),
  invalidateTags: (own) => own.invalidateTags(CHANGED),
  'invalidateTags of another client': (_, other) => other.invalidateTags(CHANGED),
  'a stale invalidation of another client': (_, other) => other.invalidateTags(CHANGED, { mode: 'stale' }),
}

function warm({ cluster, cache }: ClientOnCluster, source: () => Promise<string[]>, options = {}) {
  const warmer = new Warmer(cache, { host: cluster.clientHost('app') })
  return warmer.warm(source, { key: String, value: () => 'old', tags: (key) => key, ttl: '1h', ...options })
}

describe('warming from rows', () => {
  it.for(Object.entries(REMOVALS))(
    'does not undo %s, whenever that follows the query',
    async ([, remove]) => {
      const on = await open()
      const other = await on.cluster.connect({}, 'other')
      // A negative delay is a removal that the source awaits. The others overlap the writes of the rows.
      for (const delayMs of [-1, 0, 1, 2, 5]) {
        let removal: Promise<unknown> | undefined
        const source = async () => {
          removal =
            delayMs <= 0
              ? remove(on.cache, other)
              : sleep(on.time, delayMs).then(() => remove(on.cache, other))
          if (delayMs < 0) await removal.then(() => sleep(on.time, 5))
          return KEYS
        }
        await on.run(warm(on, source).then(() => removal))
        const values = await on.run(on.cache.mget(KEYS))
        expect(
          values.map((value) => value === 'old'),
          `after ${delayMs} ms`,
        ).toEqual([true, false, true])
        await on.run(on.cache.mdelete(KEYS))
      }
      await on.run(other.close())
    },
  )

  it('skips all rows after a clear, and stores them in the next run', async () => {
    const on = await open()
    const cleared = await on.run(warm(on, () => on.cache.clear().then(() => KEYS)))
    expect(cleared).toMatchObject({ stored: 0, skipped: 3 })
    await on.run(on.cache.invalidateTags(KEYS))
    expect(await on.run(warm(on, async () => KEYS))).toMatchObject({ stored: 3, skipped: 0 })
  })

  it.for([{ grace: '1m' }, { value: () => Buffer.from(FILLERS.join().repeat(200)) }])(
    'skips an invalidated row that is sent with another operation than SET (%#)',
    async (options) => {
      const on = await open({ compression: false })
      const result = await on.run(warm(on, () => on.cache.invalidateTags(CHANGED).then(() => KEYS), options))
      expect(result).toMatchObject({ stored: 2, skipped: 1 })
    },
  )

  it('stores a row as older than an invalidation that a read names', async () => {
    const on = await open()
    await on.run(warm(on, () => on.cache.invalidateTags('later').then(() => KEYS)))
    const reads = [on.cache.get(CHANGED), on.cache.get(CHANGED, { tags: 'later' })]
    expect(await on.run(Promise.all(reads))).toEqual(['old', undefined])
  })

  it('honours an invalidation although a node fails afterwards', async () => {
    const on = await openOwnCluster()
    const keys = FILLERS.slice(0, 40)
    const source = async () => {
      await on.cache.invalidateTags(keys.slice(20))
      on.cluster.killNode(on.cluster.nodes[1] as never)
      return keys
    }
    expect(await on.run(warm(on, source))).toMatchObject({ stored: 20, skipped: 20 })
    expect(await on.run(on.cache.mget(keys.slice(20)))).toEqual(keys.slice(20).map(() => undefined))
  })
})
