/**
 * Scripted mistakes in arguments, with the advice or the effect that each mistake must have. The generated cases in
 * `wrong-arguments.test.ts` and `setup-arguments.test.ts` cover more forms, but do not read the messages.
 */

import { EventEmitter } from 'node:events'
import { afterEach, expect, it, vi } from 'vitest'
import * as procedures from '../../../src/admin/index.ts'
import { partitioner } from '../../../src/client/partitioner.ts'
import { compareVersions } from '../../../src/kernel/ids.ts'
import { IgnoredArguments } from '../../../src/kernel/option-checks.ts'
import { CacheNode } from '../../../src/node/index.ts'
import * as proxy from '../../../src/proxy/options.ts'
import * as sites from '../../../src/sites/index.ts'
import * as testing from '../../../src/testing/index.ts'
import { Warmer } from '../../../src/warming/index.ts'
import { callMethod } from '../../support/generators/wrong-arguments.ts'
import { linkedSites } from '../../support/sites/linked-sites.ts'
import { adminOf } from '../../support/sites/sites.ts'
import { openStored } from './stores/stored-cluster.ts'

const PROMISE = Promise.resolve('a')
const THROWING = { [Symbol.iterator]: () => ({ next: () => JSON.parse('') }) }
const SITE = { name: 'eu', admin: { sites: {} }, cache: { region: () => {} } }
const load = (): number => 1

afterEach(() => void vi.restoreAllMocks())

async function openTargets() {
  const { cluster, cache, users, run } = await openStored({
    region: { write: 'through' },
    connect: { nearCache: true },
    cluster: { nodes: 1 },
  })
  const admin = adminOf(cluster)
  return {
    ...admin,
    admin,
    cluster,
    cache,
    users,
    procedures,
    proxy,
    testing,
    CacheNode,
    siteExports: sites,
    atomic: cache.atomic(),
    versioned: cache.region('default', { version: 'v2' }),
    partitioned: partitioner(cache, { partitionKey: () => 'default' }),
    lock: await run(cache.lock('lock')),
    warmer: new Warmer(cache, { host: cluster.clientHost('app') }),
    sync: await run(sites.synchronizer(cache)),
    own: {
      compareVersions,
      newWarmer: (options: object) => new Warmer(cache, options),
      synchronizer: (options: object) => sites.synchronizer(cache, options),
    },
  }
}

type Case = [
  target: keyof Awaited<ReturnType<typeof openTargets>>,
  method: string,
  message: string,
  ...args: unknown[],
]

async function attempt(...[target, method, , ...args]: Case): Promise<unknown> {
  const targets = await openTargets()
  const call = async () => callMethod(targets[target], method, args)
  return target === 'cluster' ? call() : targets.cluster.run(call())
}

// biome-ignore format: one case per line
const REFUSED: Case[] = [
  ['cache', 'mset', 'not a promise: await it', PROMISE],
  ['cache', 'mset', 'collect its entries first', (async function* () {})()],
  ['cache', 'mset', 'mset takes { key: value }', new Date(0)],
  ['cache', 'set', 'key', undefined, 1],
  ['cache', 'peek', 'key', PROMISE],
  ['cache', 'set', 'a promise that was not awaited', 'a', 1, PROMISE],
  ['cache', 'get', "read is 7; give 'primary'", 'a', { read: 7n }],
  ['cache', 'set', "durability is 7; give 'one'", 'a', 1, { durability: 7n }],
  ['admin', 'getBigKeys', 'threshold is a bigint', { threshold: 7n }],
  ['cache', 'region', 'the name of a region must be a string', PROMISE],
  ['cache', 'region', 'the options of a region are an object', 'users', new Set(['ttl'])],
  ['cache', 'generateKey', 'there is no key pattern 7', 7n],
  ['cache', 'getOrSet', 'key', Symbol('a'), load],
  ['cache', 'getOrSetMany', 'key', [null], load],
  ['cache', 'getOrSetMany', 'the list threw an error', THROWING, load],
  ['cache', 'count', 'restartTtl must be true or false', 'a', 1, { ttl: '1h', restartTtl: 'true' }],
  ['cache', 'invalidate', 'call it once for each target', 'pattern', 'a*', 'b*'],
  ['cache', 'invalidate', 'takes one target and no options', 'pattern', 'a*', {}],
  ['cache', 'getOrSet', 'returnEarly must be true or false', 'a', load, { returnEarly: 1 }],
  ['cache', 'getOrSet', 'fresh must be true or false', 'a', load, { fresh: '0' }],
  ['cache', 'getOrSet', 'durability is null', 'a', load, { durability: null }],
  ['cache', 'registerInvalidationStrategy', 'must be a string', PROMISE, load],
  ['cache', 'close', 'drain must be true or false', { drain: 'true' }],
  ['cache', 'close', 'must be an object', 5000],
  ['lock', 'release', 'must be an AbortSignal', { signal: PROMISE }],
  ['warmer', 'warm', 'refresh must be true or false', ['a'], { refresh: 'true' }],
  ['cluster', 'run', 'the time limit is {"timeout":5}', PROMISE, { timeout: 5 }],
  ['regions', 'drop', 'force must be true or false', 'users', { force: 'no' }],
  ['cache', 'invalidate', 'there is no strategy 7', 7n],
  ['cache', 'scan', 'cursor', '*', { cursor: Symbol('a') }],
  ['atomic', 'delete', 'call it once for each key', 'a', 'b'],
  ['atomic', 'getAndDelete', 'use check() for a condition', 'a', { when: 'present' }],
  ['lock', 'extend', 'must be an AbortSignal', { signal: PROMISE }],
  ['versioned', 'removeOldVersions', 'durability is "two"', { durability: 'two' }],
  ['partitioned', 'mset', 'not a promise: await it', PROMISE],
  ['partitioned', 'mget', 'the list threw an error', THROWING],
  ['users', 'get', 'key', Symbol('a')],
  ['users', 'mget', 'the list threw an error', THROWING],
  ['users', 'mset', 'not a promise: await it', PROMISE],
  ['admin', 'removeNode', 'nodeId is a promise that was not awaited', PROMISE],
  ['admin', 'drainNode', 'force must be true or false', 'node-1', { force: PROMISE }],
  ['admin', 'rebalance', 'the options of rebalance must be an object', PROMISE],
  ['admin', 'verify', 'must be an AbortSignal', { signal: PROMISE }],
  ['admin', 'verify', 'onProgress must be a function', { onProgress: true }],
  ['admin', 'on', 'there is no event 7', 7n, load],
  ['regions', 'get', 'the name of a region must be a string', PROMISE],
  ['regions', 'drop', 'force must be true or false', 'users', { force: 'false' }],
  ['backups', 'list', 'to must be a string', { to: PROMISE }],
  ['alerts', 'set', 'metric must be a string', 'own', { metric: PROMISE }],
  ['jobs', 'apply', 'needs an array of jobs', PROMISE],
  ['sites', 'change', 'expectedVersion is a promise', 'default', PROMISE, {}],
  ['sites', 'change', 'sites must be an object', 'default', 0, PROMISE],
  ['sites', 'clear', 'region.clear must be a function', 'default'],
  ['sites', 'renumber', 'regionId is a promise', 'default', PROMISE],
  ['procedures', 'promoteSite', 'dryRun must be true or false', 'eu', [SITE], { dryRun: 'true' }],
  ['procedures', 'removeSite', 'keep must be true or false', 'eu', [SITE], { keep: 1 }],
  ['procedures', 'removeSite', 'confirm must be a function', 'eu', [SITE], { confirm: true }],
  ['procedures', 'removeSite', 'must be an object', 'eu', [SITE], true],
  ['procedures', 'addSite', 'await both clients', { ...SITE, cache: PROMISE }, [SITE]],
  ['procedures', 'addSite', 'the name of a site must be a string', { ...SITE, name: null }, [SITE]],
  ['procedures', 'addSite', 'address must be a string', { ...SITE, address: 7401 }, [SITE]],
  ['siteExports', 'direct', 'us is a promise', { us: PROMISE }],
  ['siteExports', 'direct', 'give the site us an address', new Map([['us', '']])],
  ['own', 'synchronizer', 'site is a promise', { site: PROMISE }],
  ['sync', 'syncAcrossRegions', 'must be an AbortSignal', 'a', { signal: new AbortController() }],
  ['sync', 'syncAcrossRegions', 'onProgress must be a function', 'a', { onProgress: true }],
  ['own', 'newWarmer', 'host.after must be a function', { host: 'app' }],
  ['warmer', 'warm', 'are a promise: await it', ['a'], PROMISE],
  ['warmer', 'schedule', 'timeZone must be a string', 'job', { cron: '@daily', timeZone: Symbol('a'), source: [] }],
  ['warmer', 'warmAcrossRegions', 'to is a promise', PROMISE, { keys: '*' }],
  ['warmer', 'warmAcrossRegions', 'needs the names of sites', () => ['us'], { keys: '*', synchronizer: { syncAcrossRegions: load } }],
  ['own', 'compareVersions', 'needs two versions', PROMISE, PROMISE],
  ['warmer', 'onEvent', 'event is a promise', new EventEmitter(), PROMISE, { source: load }],
  ['cluster', 'killNode', 'such as cluster.nodes[0]', 'node-1'],
  ['cluster', 'run', 'give the promise of a call', load],
  ['cluster', 'waitFor', 'must be a function', PROMISE],
  ['cluster', 'waitFor', 'must not be async', async () => false],
  ['cluster', 'connect', 'options is a promise', PROMISE],
  ['cluster', 'clientHost', 'name is a promise', PROMISE],
  ['testing', 'createTestCluster', 'beside is a promise', { site: 'us', beside: PROMISE }],
  ['testing', 'createTestCluster', 'beside must be a test cluster', { site: 'us', beside: 'eu' }],
  ['testing', 'createTestCluster', 'regions must be an array', { regions: { users: {} } }],
  ['testing', 'createTestCluster', 'seed must be a number', { seed: 7n }],
  ['testing', 'memoryStore', 'rows is a promise', PROMISE],
  ['CacheNode', 'start', 'needs { config, nodeId }'],
  ['CacheNode', 'start', 'join must be an array', { config: {}, nodeId: 'a', join: 'a:1' }],
  ['CacheNode', 'start', 'log is a promise', { config: {}, nodeId: 'a', log: PROMISE }],
  ['proxy', 'resolveProxy', 'databases is a promise', { embedded: true, databases: PROMISE }],
  ['proxy', 'resolveProxy', 'databases must be an object', { embedded: true, databases: new Map([[0, 'a']]) }],
]

it.each(REFUSED)('%s.%s refuses a wrong argument with a message that contains "%s"', async (...row) => {
  const error = Object(await attempt(...row).catch((thrown: unknown) => thrown))
  expect([error.code, error.message]).toEqual(['INVALID_ARGUMENT', expect.stringContaining(row[2])])
})

it.each<Case>([
  ['cache', 'get', 'allowStale was ignored', 'a', { allowStale: 'true' }],
  ['cache', 'mget', 'allowStale was ignored', ['a'], { allowStale: 'true' }],
])('%s.%s succeeds with a warning that contains "%s"', async (...row) => {
  const warn = vi.spyOn(IgnoredArguments.prototype, 'warn').mockImplementation(() => {})
  await attempt(...row)
  expect(warn.mock.calls.join()).toContain(row[2])
})

it.each([
  ['mset', [['a', 2], null]],
  ['mdelete', ['a', null]],
])('%s changes no row of a store if its array has a wrong member', async (method, list) => {
  const { users, store, run, cluster } = await openStored({ region: { write: 'through' }, rows: { a: 1 } })
  await expect(run(Promise.resolve(callMethod(users, method, [list])))).rejects.toMatchObject({
    code: 'INVALID_ARGUMENT',
  })
  await cluster.time.advance(100)
  expect([...store.rows]).toEqual([['a', 1]])
})

it.each([{ tags: [42] }, { tags: ['users', undefined] }, { tags: PROMISE }, { accessControl: PROMISE }])(
  'getOrSet with %o returns its value, stores nothing and reports why',
  async (options) => {
    const { cache, cluster } = await openTargets()
    const errors: unknown[] = []
    cache.on('loaderError', ({ error }) => errors.push(Object(error).code))
    expect(
      await cluster.run(Promise.resolve(callMethod(cache, 'getOrSet', ['new', () => 'row', options]))),
    ).toBe('row')
    expect([await cluster.run(cache.has('new')), errors]).toEqual([false, ['INVALID_ARGUMENT']])
  },
)

it('a batch with shared options refuses an operation whose options are a promise', async () => {
  const { cache, cluster } = await openTargets()
  const batch = cache.batch()
  callMethod(batch, 'set', ['a', 1, PROMISE])
  await cluster.run(batch.execute({ timeout: '1s' })).catch(() => {})
  expect(await cluster.run(cache.has('a'))).toBe(false)
})

it('waitFor ends at a time limit that is given with a unit', async () => {
  let checks = 0
  await expect(attempt('cluster', 'waitFor', '', () => ++checks > 100, '50ms')).rejects.toThrow(
    'within 50 ms',
  )
})

it('a memory store takes its rows from a Map', () => {
  const rows = new Map([['a', 1]])
  expect([...Object(callMethod(testing, 'memoryStore', [rows])).rows]).toEqual([...rows])
})

it.each(['us', new Set(['us']), ['us'].values()])(
  'warmAcrossRegions sends only to the site that is named by %o',
  async (to) => {
    const { eu, run } = await linkedSites(['eu', 'us'])
    const send = vi.spyOn(eu.sync, 'syncAcrossRegions')
    const warmer = new Warmer(eu.cache, { host: eu.cluster.clientHost('app') })
    await run(
      Promise.resolve(callMethod(warmer, 'warmAcrossRegions', [to, { keys: '*', synchronizer: eu.sync }])),
    )
    expect(send.mock.lastCall?.[1]?.regions).toEqual(['us'])
  },
)
