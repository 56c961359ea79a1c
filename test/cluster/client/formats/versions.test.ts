/**
 * Tests a region that is shared by processes with two different versions of the value format. The tests check these
 * guarantees:
 *
 * 1. Once a key is deleted, invalidated, expired, evicted or overwritten, no process reads an earlier value of the key.
 * 2. If `migrate` can convert a value, reads and `removeOldVersions` preserve that value, its expiry and its tags.
 * 3. After `removeOldVersions`, no entry has an older format version. This includes stale entries.
 */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { Cache, RegionOptions } from '../../../../src/index.ts'
import { openOwnCluster, shareCluster } from '../../../support/clients/client-on-cluster.ts'
import { keyNamed } from '../../../support/clients/encryption-keys.ts'
import { sized } from '../../../support/runner/test-size.ts'

const open = shareCluster({ nodes: sized(1, 3) })
const V1: RegionOptions<number> = { version: 'v1' }
const V2: RegionOptions<{ n: number }> = { version: 'v2', migrate: { v1: (n: number) => ({ n }) } }

it('a read converts a value from an older format version, but leaves the stored entry unchanged for older clients', async () => {
  const { cache, run } = await open()
  const [old, present] = [cache.region('default', V1), cache.region('default', V2)]
  await run(old.set('a', 1, { ttl: '1m', tags: 't' }))
  expect(await run(present.getEntry('a'))).toEqual({ ...(await run(old.getEntry('a'))), value: { n: 1 } })
  await run(present.set('a', { n: 2 }))
  expect(await run(Promise.all([old.get('a'), cache.get('a')]))).toEqual([undefined, undefined])
  expect(
    await run(
      present
        .atomic()
        .check('a', { value: { n: 2 } })
        .execute(),
    ),
  ).toMatchObject({ ok: true })
  expect((await run(cache.stats())).mismatches).toBe(2)
})

it('an entry with an older format version is a miss if no migration is defined or the migration fails', async () => {
  const { cache, run } = await open()
  await run(cache.region('default', V1).set('a', 1))
  for (const migrate of [{}, { v1: () => undefined }, { v1: () => JSON.parse('{') }])
    expect(await run(cache.region('default', { version: 'v2', migrate }).get('a'))).toBeUndefined()
  expect((await run(cache.stats())).mismatches).toBe(3)
})

it('removeOldVersions migrates or deletes entries of older format versions, and leaves all other entries alone', async () => {
  const { cache, run, time, connect, failure } = await open({
    encryption: { keys: [keyNamed('k1')], enabled: false },
  })
  const at = (version: `v${number}`) => cache.region('default', { version })
  const large = Array.from({ length: 30_000 }, (_, i) => i * 7919)
  await run(at('v1').set('oldest', 1))
  await run(at('v2').set('older', 2, { ttl: '1m', tags: 't', encryption: true }))
  await run(at('v2').set('large', large))
  await run(at('v2').mset(Array.from({ length: 100 }, (_, i) => [`many:${i}`, i] as const)))
  await run(at('v4').set('newer', 4))
  await run(cache.set('none', 0))
  await run(cache.increment('counter'))
  const before = await run(at('v2').getEntry('older'))
  await time.advance(10_000)

  const present = cache.region('default', { version: 'v3', migrate: { v2: (old: unknown) => [old] } })
  expect(await run(present.removeOldVersions({ pattern: 'many:*' }))).toEqual({ migrated: 100, deleted: 0 })
  expect(await run(present.removeOldVersions())).toEqual({ migrated: 2, deleted: 1 })
  expect(await run(at('v3').getEntry('older'))).toMatchObject({
    value: [2],
    expiresAt: before?.expiresAt,
    tags: ['t'],
  })
  expect(await run(at('v3').get('large'))).toEqual([large])
  expect(
    await run(Promise.all([cache.has('oldest'), at('v4').get('newer'), cache.mget(['none', 'counter'])])),
  ).toEqual([false, 4, [0, 1]])
  const keyless = (await connect()).region('default', { version: 'v3' })
  expect(await failure(keyless.get('older'))).toMatchObject({ message: expect.stringContaining('encrypted') })
  expect(await failure(cache.removeOldVersions())).toMatchObject({ code: 'INVALID_ARGUMENT' })
})

it.for([
  ['rewrite', [1]],
  ['delete', undefined],
] as const)(
  'removeOldVersions does not %s an entry that keeps being overwritten during its migration',
  async ([, converted]) => {
    const { cache, run } = await open()
    const old = cache.region('default', V1)
    await run(old.set('a', 1))
    const writes: Promise<unknown>[] = []
    const v1 = (): unknown => {
      writes.push(old.set('a', 2))
      return converted
    }
    const sweep = cache.region('default', { version: 'v2', migrate: { v1 } }).removeOldVersions()
    expect(await run(sweep)).toEqual({ migrated: 0, deleted: 0 })
    await run(Promise.all(writes))
    expect(await run(old.get('a'))).toBe(2)
  },
)

it('removeOldVersions also migrates or deletes stale entries, without making them fresh', async () => {
  const { cache, run, time } = await open()
  const at = (version: `v${number}`) => cache.region('default', { version })
  const keysOf = (version: string) => [`${version}:expired`, `${version}:invalidated`]
  for (const version of ['v1', 'v2'] as const) {
    await run(at(version).set(`${version}:expired`, 1, { ttl: '1s', grace: '1h' }))
    await run(at(version).set(`${version}:invalidated`, 2, { ttl: '1h', grace: '1h', tags: 't' }))
  }
  await run(cache.invalidateTags('t', { mode: 'stale' }))
  await time.advance(2000)
  const stale = { allowStale: true }
  expect(await run(at('v1').mget(keysOf('v1'), stale))).toEqual([1, 2])

  const present = cache.region('default', { version: 'v3', migrate: { v2: (old: unknown) => [old] } })
  expect(await run(present.removeOldVersions())).toEqual({ migrated: 2, deleted: 2 })
  expect(await run(at('v1').mget(keysOf('v1'), stale))).toEqual([undefined, undefined])
  expect(await run(at('v3').mget(keysOf('v2'), stale))).toEqual([[1], [2]])
  expect(await run(cache.keys())).toEqual([])
})

it.for([
  ['fresh', '1h'],
  ['stale', '1s'],
] as const)(
  'removeOldVersions rereads a %s entry that is replaced while it is being migrated',
  async ([, ttl]) => {
    const { cache, run, time } = await open()
    const old = cache.region('default', V1)
    await run(old.set('a', 1, { ttl, grace: '1h' }))
    await time.advance(2000)
    const writes: Promise<unknown>[] = []
    const v1 = (n: number): unknown => {
      if (n === 2) return { n }
      writes.push(old.set('a', 2))
      return undefined
    }
    const sweep = cache.region('default', { version: 'v2', migrate: { v1 } }).removeOldVersions()
    expect(await run(sweep)).toEqual({ migrated: 1, deleted: 0 })
    await run(Promise.all(writes))
    expect(await run(cache.region('default', { version: 'v2' }).get('a'))).toEqual({ n: 2 })
  },
)

it('the migration for v0 converts entries that have no format version, except the entries of rate limits', async () => {
  const { cache, run } = await open()
  await run(cache.set('a', 1))
  await run(cache.rateLimit('limit', { limit: 1, window: '1m' }))
  const first = cache.region('default', { version: 'v1', migrate: { v0: (old: unknown) => [old] } })
  expect(await run(first.removeOldVersions())).toEqual({ migrated: 1, deleted: 0 })
  expect(await run(cache.region('default', V1).get('a'))).toEqual([1])
})

it('an old value never reappears when a write, delete, expiry or eviction races with a migration', async () => {
  const { cache, connect, run, time } = await openOwnCluster(
    {},
    { regions: [{ maxEntries: 16 }], network: { latencyMinMs: 0, latencyMaxMs: 3 } },
  )
  const [old, present] = [cache.region('default', V1), cache.region('default', V2)]
  const migrating = (await connect()).region('default', V2)
  const after = (ms: number): Promise<void> => new Promise((resolve) => void time.after(ms, resolve))
  const ends: Record<string, (by: Cache) => Promise<unknown>> = {
    delete: (by) => by.delete('k'),
    mdelete: (by) => by.mdelete(['k']),
    getAndDelete: (by) => by.getAndDelete('k'),
    clear: (by) => by.clear(),
    tag: (by) => by.invalidateTags('t'),
    pattern: (by) => by.invalidate('pattern', 'k*'),
    expiry: (by) => by.expire('k', 1).then(() => after(5)),
    eviction: async (by) => {
      for (let i = 0; await by.has('k'); i++)
        await cache.mset(Array.from({ length: 64 }, (_, j) => [`{k}${i}:${j}`, j] as const))
    },
    nothing: async () => {},
  }
  const step = fc.record({
    action: fc.constantFrom('set', 'set', 'set', ...Object.keys(ends)),
    isOld: fc.boolean(),
    delayMs: fc.nat(25),
  })
  let written = 0
  const property = fc.property(fc.array(step, { minLength: 2, maxLength: 6 }), async (steps) => {
    let expected: number | undefined = ++written
    await run(old.set('k', expected, { tags: 't' }))
    for (const { action, isOld, delayMs } of steps) {
      const earlier = expected
      if (action !== 'nothing') expected = action === 'set' ? ++written : undefined
      const set = (n: number) =>
        isOld ? old.set('k', n, { tags: 't' }) : present.set('k', { n }, { tags: 't' })
      const act = () => (action === 'set' ? set(written) : ends[action]?.(isOld ? old : present))
      const [during] = await run(
        Promise.all([migrating.get('k'), migrating.removeOldVersions(), after(delayMs).then(act)]),
      )
      expect([earlier, expected]).toContain(during?.n)
      expect((await run(migrating.get('k')))?.n).toBe(expected)
      expect([expected, undefined]).toContain(await run(old.get('k')))
      if (action === 'eviction') await run(cache.clear())
    }
  })
  await fc.assert(property, { numRuns: sized(12, 400) })
})
