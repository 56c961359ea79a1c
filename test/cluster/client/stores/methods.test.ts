/** Tests that no method or option changes a database row unexpectedly, in a region that is backed by a database. */

import { describe, expect, it } from 'vitest'
import type { StoredCache } from '../../../../src/client/cache.ts'
import { CacheClient } from '../../../../src/client/cache-client.ts'
import type { DeleteOptions, SetOptions } from '../../../../src/client/options/client-options.ts'
import { STRICT_METHOD_OPTIONS } from '../../../../src/client/options/methods.ts'
import type { Row } from '../../../../src/client/stores/local-times.ts'
import { ADA, openTable } from './stored-table.ts'

/** The expected effect of a call on the database row `a` and on its cached copy. A `refused` call changes nothing. */
type Effect = 'keeps' | 'evicts' | 'writes' | 'deletes' | 'refused'
type Case = readonly [Effect, (users: StoredCache) => unknown]

const EVE = { ...ADA, name: 'Eve' }
const ROWS: Readonly<Partial<Record<Effect, Row | undefined>>> = { writes: EVE, deletes: undefined }
const LIMIT = { limit: 1, window: 1000 }
const versionOf = async (users: StoredCache) => ((await users.getEntry('a')) ?? expect.fail()).version

/**
 * The client members that need no test case. Each member either leaves entries unchanged or is meant only for
 * operators.
 */
const UNRELATED =
  `constructor region regionName status on close handle core metrics locks pendingWrites inspect keyPrefix
  generateKey registerKeyPattern registerInvalidationStrategy publish subscribe watch scan stats`.split(/\s+/)

const METHODS: Readonly<Record<string, readonly Case[]>> = {
  get: [['keeps', (users) => users.get('a')]],
  getEntry: [['keeps', (users) => users.getEntry('a')]],
  mget: [['keeps', (users) => users.mget(['a'])]],
  has: [['keeps', (users) => users.has('a')]],
  peek: [['keeps', (users) => users.peek('a')]],
  ttl: [['keeps', (users) => users.ttl('a')]],
  keys: [['keeps', (users) => users.keys()]],
  flush: [['keeps', (users) => users.flush()]],
  lock: [['keeps', async (users) => (await users.lock('a')).release()]],
  tryLock: [['keeps', async (users) => (await users.tryLock('a'))?.release()]],
  withLock: [['keeps', (users) => users.withLock('a', () => {})]],
  getOrSet: [
    ['keeps', (users) => users.getOrSet('a', () => EVE)],
    ['evicts', (users) => users.getOrSet('a', () => undefined, { fresh: true })],
    ['evicts', (users) => users.getOrSet('a', () => EVE, { fresh: true }).then(() => users.evict('a'))],
  ],
  getOrSetMany: [['keeps', (users) => users.getOrSetMany(['a', 'b'], (keys) => keys.map(() => EVE))]],
  wrap: [['keeps', (users) => users.wrap(() => EVE, { key: () => 'b' })()]],
  reencrypt: [['refused', (users) => users.reencrypt()]],
  removeOldVersions: [['keeps', (users) => users.region('users', { version: 'v2' }).removeOldVersions()]],
  evict: [
    ['evicts', (users) => users.evict('a')],
    ['evicts', (users) => users.region('users').evict('a')],
  ],
  evictMany: [['evicts', (users) => (users.region('users') as CacheClient).evictMany(['a'])]],
  clear: [['evicts', (users) => users.clear()]],
  invalidateTags: [
    ['evicts', (users) => users.invalidateTags('tag')],
    ['evicts', (users) => users.invalidateTags('tag', { mode: 'stale' })],
  ],
  invalidate: [
    ['evicts', (users) => users.invalidate('pattern', '*')],
    ['evicts', (users) => users.invalidate('cascade', 'a')],
    ['evicts', (users) => users.region('users').invalidate('cascade', 'a')],
    ['evicts', (users) => users.region('users').invalidate('pattern', '*')],
    ['evicts', (users) => users.invalidate('tag', 'tag')],
  ],
  set: [
    ['writes', (users) => users.set('a', EVE)],
    ['refused', (users) => users.set('a', undefined)],
    ['refused', (users) => users.set('a', 'no row')],
    ['refused', (users) => Reflect.apply(users.set, users, ['a', EVE, 'EX', 60])],
    ['refused', (users) => users.region('users').set('a', EVE)],
  ],
  mset: [['writes', (users) => users.mset({ a: EVE })]],
  delete: [
    ['deletes', (users) => users.delete('a')],
    ['refused', (users) => users.region('users').delete('a')],
    [
      'refused',
      async (users) => users.region('users').delete('a', { when: { version: await versionOf(users) } }),
    ],
    ['evicts', (users) => users.region('users').delete('a', { mode: 'stale' })],
  ],
  mdelete: [
    ['deletes', (users) => users.mdelete(['a'])],
    ['refused', (users) => users.region('users').mdelete(['a'])],
    ['refused', (users) => users.region('users').mdelete(users.scan())],
  ],
  batch: [
    ['writes', (users) => users.batch().set('a', EVE).execute()],
    ['deletes', (users) => users.batch().delete('a').execute()],
    [
      'refused',
      (users) =>
        users
          .region('users')
          .batch()
          .delete('a')
          .execute()
          .then(([result]) => (result?.ok === false ? Promise.reject(result.error) : result)),
    ],
    ['evicts', (users) => users.batch().delete('a', { mode: 'stale' }).execute()],
  ],
  atomic: [
    ['refused', (users) => users.atomic().set('a', EVE).execute()],
    ['refused', (users) => users.atomic().delete('a').execute()],
    ['refused', (users) => users.region('users').atomic().delete('a').execute()],
  ],
  expire: [['refused', (users) => users.expire('a', 1000)]],
  touch: [['refused', (users) => users.touch('a')]],
  getAndDelete: [
    ['refused', (users) => users.getAndDelete('a')],
    ['refused', (users) => users.region('users').getAndDelete('a')],
  ],
  getAndTouch: [['refused', (users) => users.getAndTouch('a')]],
  update: [
    ['refused', (users) => users.update('a', (_, context) => context.delete())],
    ['refused', (users) => users.region('users').update('a', (_, context) => context.delete())],
    ['refused', (users) => users.region('users').update('not cached', (_, context) => context.skip())],
  ],
  increment: [['refused', (users) => users.increment('a')]],
  decrement: [['refused', (users) => users.decrement('a')]],
  count: [['refused', (users) => users.count('a')]],
  rateLimit: [['refused', (users) => users.rateLimit('a', LIMIT)]],
}

/**
 * Test values for each option, with their expected effect. `done` means that the call has the same effect as without
 * the option.
 */
const OPTIONS: Readonly<Record<string, readonly (readonly [Effect | 'done', unknown])[]>> = {
  timeout: [
    ['done', 1000],
    ['refused', 'soon'],
  ],
  signal: [
    ['done', new AbortController().signal],
    ['refused', AbortSignal.abort()],
  ],
  durability: [
    ['done', 'one'],
    ['done', 'all'],
    ['refused', 'some'],
  ],
  replication: [
    ['done', 1],
    ['refused', 9],
  ],
  ttl: [
    ['done', '1m'],
    ['refused', -5],
  ],
  grace: [
    ['done', '1m'],
    ['refused', -5],
  ],
  tags: [
    ['done', ['other']],
    ['refused', [5]],
  ],
  accessControl: [['refused', { roles: ['admin'] }]],
  encryption: [
    ['done', false],
    ['refused', true],
  ],
  when: [
    ['refused', 'absent'],
    ['refused', 'present'],
    ['keeps', { version: { partitionEpoch: 1, sequence: 1e9 } }],
  ],
  mode: [
    ['done', 'delete'],
    ['evicts', 'stale'],
    ['refused', 'soft'],
  ],
}

const WITH_OPTIONS = {
  set: ['writes', (users: StoredCache, options: SetOptions) => users.set('a', EVE, options)],
  mset: ['writes', (users: StoredCache, options: object) => users.mset({ a: EVE }, options)],
  delete: ['deletes', (users: StoredCache, options: DeleteOptions) => users.delete('a', options)],
  mdelete: ['deletes', (users: StoredCache, options: object) => users.mdelete(['a'], options)],
  evict: ['evicts', (users: StoredCache, options: object) => users.evict('a', options)],
} as const

function allCases(): [name: string, ...Case][] {
  const cases = Object.entries(METHODS).flatMap(([name, list]) =>
    list.map((one, i): [string, ...Case] => [`${name} ${i + 1}`, ...one]),
  )
  for (const method of ['set', 'mset', 'delete', 'mdelete', 'evict'] as const) {
    const [usual, call] = WITH_OPTIONS[method]
    for (const option of STRICT_METHOD_OPTIONS[method]) {
      // Skip this combination, because the type of `mset` allows conditions only on individual entries.
      if (method === 'mset' && option === 'when') continue
      for (const [effect, value] of OPTIONS[option] ?? expect.fail(`classify the option ${option}`))
        cases.push([
          `${method} ${option} ${JSON.stringify(value)}`,
          effect === 'done' ? usual : effect,
          (users) => call(users, { [option]: value }),
        ])
      if (option === 'when')
        cases.push([
          `${method} of the present version`,
          usual,
          async (users) => call(users, { when: { version: await versionOf(users) } }),
        ])
    }
  }
  return cases
}

it('the table of test cases covers every method of the client', () => {
  const names = Object.getOwnPropertyNames(CacheClient.prototype)
  expect(names.sort()).toEqual([...UNRELATED, ...Object.keys(METHODS)].sort())
})

describe.each(['behind', 'through'] as const)('a region with write-%s', (mode) => {
  it('changes the database row and the cached copy only as expected, for every method and option', async () => {
    const { users, copies, table, run, records } = await openTable(mode, { connect: { nearCache: true } })
    for (const [name, effect, call] of allCases()) {
      await run(users.set('a', ADA, { tags: ['tag'] }).then(() => users.flush()))
      table.writes.length = 0
      const isRefused = await run(
        (async () => call(users))().then(
          () => false,
          (error) => error.outcome === 'unknown' || error.code,
        ),
      )
      const pending = (await records('pending')).length
      await run(users.flush())
      const changes = effect in ROWS
      const row = changes ? ROWS[effect] : ADA
      expect
        .soft(
          {
            isRefused,
            pending,
            writes: table.writes.length,
            rows: [...table.rows.values()],
            copy: await run(copies.get('a')),
          },
          name,
        )
        .toEqual({
          isRefused: effect === 'refused' ? expect.any(String) : false,
          pending: Number(changes && mode === 'behind'),
          writes: Number(changes),
          rows: row === undefined ? [] : [row],
          copy: effect === 'evicts' ? undefined : row,
        })
    }
  })
})

it.each([
  ['evict', (users: StoredCache) => users.evict('a')],
  ['a delete in stale mode', (users: StoredCache) => users.delete('a', { mode: 'stale' })],
])('a pending write-behind write survives %s', async (_, drop) => {
  const { users, table, run } = await openTable('behind')
  await run(users.set('a', { name: 'Eve' }))
  expect(await run(drop(users))).toBe(true)
  expect(await run(users.get('a'))).toEqual(EVE)
  await run(users.flush())
  expect(table.rows.get('a')).toEqual(EVE)
})
