/**
 * Tests entries that are reserved for certain roles with `accessControl`. No operation may let a caller without these
 * roles find, replace or delete them.
 */

import { afterEach, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'

const DENIED = 'PERMISSION_DENIED'
const ONLY_STAFF = { accessControl: { roles: ['staff'] }, tags: 'shared' }

let guarded: GuardedCluster
afterEach(() => guarded?.cluster.close())

const run = <T>(promise: Promise<T>): Promise<T> => guarded.cluster.run(promise)
const codeOf = (call: Promise<unknown>): Promise<string> => guarded.codeOf(call)

/**
 * Asserts that every operation of `cache`, whose caller lacks the role, either sees no entry for the key or is denied.
 */
async function expectHiddenFrom(cache: Cache, key: string): Promise<void> {
  expect(await run(cache.get(key))).toBeUndefined()
  expect(await run(cache.getEntry(key))).toBeUndefined()
  expect(await run(cache.has(key))).toBe(false)
  expect(await run(cache.mget([key]))).toEqual([undefined])
  expect(await run(cache.keys('*'))).not.toContain(key)
  expect(await run(cache.get(key, { read: 'majority' }))).toBeUndefined()
  expect(await run(cache.delete(key))).toBe(false)
  expect(await run(cache.touch(key))).toBe(false)
  expect(await run(cache.expire(key, 1))).toBe(false)
  expect(await run(cache.getAndDelete(key))).toBeUndefined()
  expect(await run(cache.getAndTouch(key))).toBeUndefined()
  const attempts = [
    () => cache.set(key, 'mine'),
    () => cache.set(key, 'mine', { when: 'absent' }),
    () => cache.getOrSet(key, () => 'mine'),
    () => cache.increment(key),
    () => cache.count(key),
    () => cache.rateLimit(key, { limit: 5, window: '1s' }),
    () => cache.atomic().set(key, 'mine').execute(),
    () => cache.atomic().check(key, 'absent').set(key, 'mine').execute(),
    () => cache.clear(),
    () => cache.invalidateTags('shared'),
  ]
  for (const attempt of attempts) expect([attempt, await codeOf(attempt())]).toEqual([attempt, DENIED])
  expect((await run(cache.atomic().delete(key).execute())).ok).toBe(true)
}

it('a caller without the required role can neither find nor change a role-restricted entry', async () => {
  guarded = await GuardedCluster.open({ seed: 21 })
  const [staff, web, admin] = [
    await guarded.connect('staff+other'),
    await guarded.connect('web'),
    await guarded.connect('admin'),
  ]
  await run(web.set('salary', 1, ONLY_STAFF))
  await expectHiddenFrom(web, 'salary')
  for (const cache of [staff, admin]) {
    const entry = await run(cache.getEntry('salary'))
    expect(entry).toMatchObject({ value: 1, tags: ['shared'], accessControl: { roles: ['staff'] } })
  }
  await run(staff.set('salary', 2))
  expect(await run(web.get('salary'))).toBe(2)
  expect(await run(web.getEntry('salary'))).not.toHaveProperty('accessControl')
})

it('entries stay restricted to their roles after a takeover and after a restart from snapshots', async () => {
  const snapshots = { intervalMs: 3000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
  guarded = await GuardedCluster.open({ seed: 22, regions: [{ keepAfterLoss: true }], node: { snapshots } })
  const { cluster } = guarded
  const [staff, web] = [await guarded.connect('staff'), await guarded.connect('web')]
  const large = 'x'.repeat(200_000)
  await run(
    staff.mset([
      ['a', 1, ONLY_STAFF],
      ['b', large, ONLY_STAFF],
    ]),
  )
  const [first] = cluster.nodes
  if (first !== undefined) cluster.killNode(first)
  await cluster.time.advance(5000)
  await expectHiddenFrom(web, 'a')
  await expectHiddenFrom(web, 'b')
  if (first !== undefined) cluster.startNode(first)
  await cluster.time.advance(20_000)
  for (const node of cluster.nodes) cluster.killNode(node)
  for (const node of cluster.nodes) cluster.startNode(node)
  await cluster.waitFor(() => cluster.isServing(), 60_000)
  await expectHiddenFrom(web, 'a')
  await expectHiddenFrom(web, 'b')
  expect(await run(staff.get('b'))).toBe(large)
})

it('watches and near caches do not reveal role-restricted entries to a caller without the required role', async () => {
  guarded = await GuardedCluster.open({ seed: 23 })
  const [staff, web] = [
    await guarded.connect('staff'),
    await guarded.connect('web', { nearCache: { mode: 'update' } }),
  ]
  await run(staff.set('k', 'open'))
  expect(await run(web.get('k'))).toBe('open')
  const seen: string[] = []
  const watch = await run(web.watch({ pattern: '*' }))
  const watched = (async () => {
    for await (const change of watch) seen.push(`${change.type} ${'key' in change ? change.key : ''}`)
  })()
  await run(staff.set('k', 'secret', ONLY_STAFF))
  await run(staff.set('hidden', 'secret', ONLY_STAFF))
  await run(staff.delete('hidden'))
  await run(staff.set('seen', 1))
  await guarded.cluster.time.advance(1500)
  expect(seen).toEqual(['set seen'])
  expect(await run(web.get('k'))).toBeUndefined()
  await run(watch.close())
  await run(watched)
})

it('accessControl is rejected by a cluster that does not authenticate its callers', async () => {
  const cluster = await createTestCluster({ seed: 24 })
  try {
    const cache = await cluster.connect()
    const failed = cluster.run(cache.set('k', 1, ONLY_STAFF))
    await expect(failed).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining('accessControl has no effect'),
    })
  } finally {
    cluster.close()
  }
})

it('a loader can reserve its entry for a role, and the entry stays protected when it is stale', async () => {
  guarded = await GuardedCluster.open({ seed: 29, nodes: 1 })
  const [staff, web] = [await guarded.connect('staff'), await guarded.connect('web')]
  await run(staff.getOrSet('k', ({ set }) => set({ ...ONLY_STAFF, ttl: 500, grace: '1h' }) ?? 'figures'))
  expect(await run(web.get('k'))).toBeUndefined()
  await guarded.cluster.time.advance(1000)
  const limit = { limit: 5, window: '1m' } as const
  for (const call of [
    web.rateLimit('k', limit),
    web.atomic().rateLimit('k', limit).execute(),
    web.count('k'),
  ].map(codeOf))
    expect(await call).toBe(DENIED)
  expect(await run(staff.get('k', { allowStale: true }))).toBe('figures')
})
