/**
 * Passes an unknown option to each options object of each entry point. A call that changes something must refuse the
 * option. Reads, and objects that other libraries define, ignore it and warn once.
 */

import { EventEmitter } from 'node:events'
import { readFileSync } from 'node:fs'
import { type Cache, type CacheError, ConsistentHashRing, connect, partitioner } from 'ringcache'
import { type Admin, addSite, connectAdmin, promoteSite, removeSite } from 'ringcache/admin'
import { avro } from 'ringcache/avro'
import { ringcacheBus, ringcacheDriver } from 'ringcache/bentocache'
import { cassandraStore } from 'ringcache/cassandra'
import { RingcacheRateLimitStore } from 'ringcache/express-rate-limit'
import { RingcacheStore } from 'ringcache/express-session'
import { kafka } from 'ringcache/kafka'
import { KeyvRingcache } from 'ringcache/keyv'
import { createCacheHandler } from 'ringcache/next'
import { CacheNode } from 'ringcache/node'
import { startTracing } from 'ringcache/otel'
import { invalidatorSql, postgresInvalidator, postgresStore } from 'ringcache/postgres'
import { startProxy } from 'ringcache/proxy'
import { type Bus, direct, type Synchronizer, synchronizer } from 'ringcache/sites'
import {
  checkLinearizability,
  createTestCluster,
  dataStoreContract,
  memoryStore,
  TestCluster,
} from 'ringcache/testing'
import { unstorageDriver } from 'ringcache/unstorage'
import { Warmer } from 'ringcache/warming'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { PATIENT } from '../support/runner/patience.ts'
import { isClientPackage, RealCluster } from './clusters.ts'

/** A test case, which makes an API call with the properties of `more` added to one of its options objects. */
type Case = (more: object) => unknown
/**
 * Test cases, keyed by the function's name in the API reference. The key of a nested options object also contains the
 * object's path.
 */
type Cases = Readonly<Record<string, Case>>
/** Maps each method name to the arguments that precede its options, and to its required options. */
type Calls = Readonly<Record<string, readonly [args: unknown[], required?: object]>>

const PORT = 25940
/** An address at which no server listens. */
const UNUSED_ADDRESS = `127.0.0.1:${PORT + 5}`
const KEY = { id: 'k1', key: Buffer.alloc(32, 1) }
const KAFKA = { brokers: [UNUSED_ADDRESS], topic: 'sites' }
const TABLE = { keyspace: 'shop', table: 'rows' }
const CASSANDRA = { ...TABLE, contactPoints: [UNUSED_ADDRESS], localDataCenter: 'one' }
const POSTGRES = { url: `postgres://${UNUSED_ADDRESS}/shop` }
const JOB = { name: 'j', kind: 'k', schedule: '', timeZone: '', timeLimitMs: 0, startWithinMs: 0, spec: '' }

const cluster = new RealCluster(PORT, 1).configure('regions: { rows: {} }')
const nodes = cluster.addresses
const store = memoryStore()
let cache: Cache
let near: Cache
let admin: Admin

beforeAll(async () => {
  await cluster.start()
  cache = await cluster.connect()
  near = await cluster.connect({ nearCache: true })
  admin = await cluster.admin()
})
afterAll(() => cluster.close())

function callsWithoutArguments(...methods: string[]): Calls {
  return Object.fromEntries(methods.map((method) => [method, [[]]]))
}

function callsWithArgument(name: string, ...methods: string[]): Calls {
  return Object.fromEntries(methods.map((method) => [method, [[name]]]))
}

/**
 * Creates a test case for each method in `calls`. If the method returns a builder, an iterator or a held resource, the
 * case also executes, advances or releases that result.
 */
function casesOf(owner: string, target: () => object, calls: Calls, variant = ''): Cases {
  const cases = Object.entries(calls).map(([method, [args, required]]): [string, Case] => [
    `${owner}.${method}${variant}`,
    async (more) => {
      const self = target()
      const result = await Reflect.get(self, method).call(self, ...args, { ...required, ...more })
      const end = result?.execute ?? result?.release ?? result?.close
      if (end !== undefined) throwFailure(await end.call(result))
      else if (result?.[Symbol.asyncIterator]) await result[Symbol.asyncIterator]().next()
    },
  ])
  return Object.fromEntries(cases)
}

/** Throws the error of a batch's only operation, which `execute` returns as a result. */
function throwFailure(results: unknown): void {
  if (Array.isArray(results) && results[0]?.error) throw results[0].error
}

const STEPS: Calls = {
  set: [['k', 1]],
  getAndTouch: [['k']],
  increment: [['n', 1]],
  count: [['n', 1]],
  rateLimit: [['r'], { limit: 100, window: '1m' }],
}
const BATCHED: Calls = {
  ...STEPS,
  ...callsWithArgument('k', 'delete', 'touch', 'getAndDelete'),
  expire: [['k', '1m']],
}
const PARTITIONED: Calls = {
  ...BATCHED,
  ...callsWithArgument('k', 'lock', 'tryLock'),
  getOrSet: [['k', () => 1]],
  update: [['k', () => 1]],
  decrement: [['n', 1]],
  withLock: [['k', () => 1]],
  mset: [[{ k: 1 }]],
  mdelete: [[['k']]],
}
const CALLS: Calls = {
  ...PARTITIONED,
  ...callsWithArgument('k', 'evict', 'invalidateTags', 'watch'),
  ...callsWithoutArguments('clear', 'reencrypt', 'removeOldVersions'),
  getOrSetMany: [[['k'], () => [1]]],
  publish: [['news', 1]],
  subscribe: [['news', () => {}]],
}
const READS: Calls = { ...callsWithArgument('k', 'get', 'getEntry', 'has'), mget: [[['k']]] }
const LOADS: Calls = { getOrSet: [['k', () => 1]] }
const STORED: Calls = {
  ...LOADS,
  ...callsWithArgument('k', 'delete', 'evict'),
  set: [['k', 1]],
  mset: [[{ k: 1 }]],
}

async function connectWith(options: object): Promise<void> {
  await (await connect({ nodes, ...PATIENT, ...options })).close()
}

const embed = (embedded: object): Promise<void> => connectWith({ nodes: undefined, embedded })
const partitioned = () => partitioner(cache, { partitionKey: () => 'default' })
const version = { partitionEpoch: 1, sequence: 1 }
const site = (more: object = {}) => ({ name: 'eu', admin, cache, ...more })
const testCluster = (options: object): void => new TestCluster({ nodes: 1, ...options }).close()

async function withTestCluster(use: (cluster: TestCluster) => unknown): Promise<void> {
  const simulated = new TestCluster({ nodes: 1 })
  onTestFinished(() => simulated.close())
  await simulated.start()
  await use(simulated)
}

const ENTRY_POINTS: Readonly<Record<string, { readonly refused?: Cases; readonly warned?: Cases }>> = {
  '.': {
    refused: {
      connect: connectWith,
      'connect nearCache': (nearCache) => connectWith({ nearCache }),
      'connect encryption': (encryption) => connectWith({ encryption }),
      'connect tls': (tls) => connectWith({ tls }),
      ...(!isClientPackage && {
        'connect embedded': embed,
        'connect embedded.regions': (more) => embed({ regions: [{ name: 'rows', ...more }] }),
        'connect embedded.auth': (auth) => embed({ join: nodes, address: UNUSED_ADDRESS, auth }),
      }),
      'Cache.region': (more) => cache.region('rows', more),
      'Cache.region migrate': (migrate) => cache.region('rows', { version: 'v2', migrate: { ...migrate } }),
      partitioner: (more) => partitioner(cache, { partitionKey: () => 'default', ...more }),
      'connect compression': (more) => connectWith({ compression: { algorithm: 'lz4', ...more } }),
      'connect circuitBreaker': (more) => connectWith({ circuitBreaker: { failures: 3, ...more } }),
      'connect auth': (more) => connectWith({ auth: { token: 'abc', ...more } }),
      'connect encryption.keys': (more) => connectWith({ encryption: { keys: [{ ...KEY, ...more }] } }),
      ...casesOf('Cache', () => cache, CALLS),
      ...casesOf('Cache', () => near, LOADS, ' with a near cache'),
      ...casesOf('StoredCache', () => cache.region('rows', { store }), STORED),
      ...casesOf('Partitioner', partitioned, PARTITIONED),
      ...casesOf('Batch', () => cache.batch(), BATCHED),
      ...casesOf('Atomic', () => cache.atomic(), STEPS),
      'Batch.execute': (more) => cache.batch().get('k').execute(more).then(throwFailure),
      'Atomic.execute': (more) => cache.atomic().delete('k').execute(more),
      'Atomic.check version': (more) => cache.atomic().check('k', { version, ...more }),
      'Atomic.check value': (more) => cache.atomic().check('k', { value: 1, ...more }),
      'Cache.set when': (more) => cache.set('k', 1, { when: { version, ...more } }),
      'Cache.delete when': (more) => cache.delete('k', { when: { valueVersion: version, ...more } }),
      'Cache.set accessControl': (more) => cache.set('a', 1, { accessControl: { roles: ['r'], ...more } }),
      'Cache.mset entries': (more) => cache.mset([['k', 1, more]]),
      'Cache.wrap': (more) => cache.wrap(() => 1, { key: 'k', ...more })(),
      'Cache.subscribe pattern': async (more) => (await cache.subscribe({ pattern: '*', ...more })).close(),
      'Cache.watch pattern': async (more) => (await cache.watch({ pattern: '*', ...more })).close(),
      'Cache.close': async (more) => (await cluster.connect()).close(more),
      'LoaderContext.set': (more) => cache.getOrSet('k', (context) => context.set(more), { fresh: true }),
      'Lock.extend': (more) => cache.withLock('k', (lock) => lock.extend(more)),
      'Lock.release': async (more) => (await cache.lock('k')).release(more),
      'partitioner partitions': (more) =>
        partitioner(cache, {
          partitionKey: () => 'default',
          partitions: [{ name: 'default', nodes: ['node1'], ...more }],
          admin,
        }),
      ConsistentHashRing: (more) => new ConsistentHashRing(['a'], more),
      'ConsistentHashRing members': (more) => new ConsistentHashRing([{ id: 'a', ...more }]),
    },
    warned: {
      'connect auth.token': (more) => connectWith({ auth: { token: () => ({ token: 'abc', ...more }) } }),
      ...casesOf('Cache', () => cache, {
        ...READS,
        ...callsWithArgument('k', 'ttl', 'scan', 'keys'),
        stats: [[]],
      }),
      ...casesOf('Cache', () => near, READS, ' with a near cache'),
      ...casesOf('StoredCache', () => cache.region('rows', { store }), READS),
      ...casesOf('Partitioner', partitioned, { ...READS, ttl: [['k']] }),
      ...casesOf('Batch', () => cache.batch(), callsWithArgument('k', 'get', 'has')),
    },
  },
  './node': {
    refused: {
      'CacheNode.start config': (more) =>
        CacheNode.start({ config: { nodes: [{ id: 'a', address: UNUSED_ADDRESS, ...more }] }, nodeId: 'a' }),
      'CacheNode.start': (more) => CacheNode.start({ config: cluster.file, nodeId: 'none', ...more }),
    },
  },
  './testing': {
    warned: { checkLinearizability: (more) => checkLinearizability([], more) },
    refused: {
      'TestCluster.connect': (more) => withTestCluster((one) => one.connect(more)),
      TestCluster: testCluster,
      createTestCluster: async (more) => (await createTestCluster({ nodes: 1, ...more })).close(),
      'TestCluster network': (network) => testCluster({ network }),
      'TestCluster regions': (more) => testCluster({ regions: [more] }),
      'TestCluster regions.sites': (sites) => testCluster({ regions: [{ sites }] }),
      'TestCluster node': (node) => testCluster({ node }),
      'TestCluster eachNode': async (more) =>
        (await createTestCluster({ nodes: 1, eachNode: () => more })).close(),
      ...Object.fromEntries([
        ...['membership', 'rebalance', 'snapshots', 'featureLevels'].map((name): [string, Case] => [
          `TestCluster node.${name}`,
          (more) => testCluster({ node: { [name]: more } }),
        ]),
        ...['access', 'nodes', 'regions', 'groups', 'jobs'].map((name): [string, Case] => [
          `TestCluster node.${name}`,
          (more) => testCluster({ node: { [name]: [more] } }),
        ]),
      ]),
      'TestCluster.startNode': (more) => withTestCluster((one) => one.startNode(one.addNode(), more)),
      'TestCluster.killNode': (more) => withTestCluster((one) => one.killNode(one.addNode(), more)),
      dataStoreContract: (more) => dataStoreContract({ store, value: (n) => n, ...more }),
    },
  },
  './keyv': { refused: { KeyvRingcache: (more) => new KeyvRingcache({ nodes, ...more }).get('k') } },
  './next': {
    // The handler warns instead of throwing, because a cache failure must never fail a Next.js request.
    warned: { createCacheHandler: (more) => createCacheHandler({ nodes, ...PATIENT, ...more }).get('k', []) },
  },
  './bentocache': {
    refused: {
      ringcacheDriver: (more) => ringcacheDriver({ cache, ...more }),
      ringcacheBus: (more) => ringcacheBus({ cache, ...more }),
      'ringcacheBus retryQueue': (retryQueue) => ringcacheBus({ cache, retryQueue }),
    },
  },
  './express-session': { refused: { RingcacheStore: (more) => new RingcacheStore({ cache, ...more }) } },
  './express-rate-limit': {
    refused: {
      RingcacheRateLimitStore: (more) => new RingcacheRateLimitStore({ cache, prefix: 'p', ...more }),
      'RingcacheRateLimitStore cache': (more) =>
        new RingcacheRateLimitStore({ cache: { nodes, ...more }, prefix: 'p' }).get('k'),
    },
  },
  './unstorage': {
    refused: { unstorageDriver: (more) => unstorageDriver({ cache, ...more }) },
    warned: casesOf('UnstorageDriver', () => unstorageDriver({ cache }), {
      setItem: [['k', 'v']],
      setItemRaw: [['k', 'v']],
    }),
  },
  './postgres': {
    refused: {
      invalidatorSql,
      'invalidatorSql triggers': (more) =>
        invalidatorSql({ triggers: [{ table: 't', region: 'rows', tags: ['t'], ...more }] }),
      postgresInvalidator: (more) => postgresInvalidator(cache, { ...POSTGRES, ...more }),
      postgresStore: (more) => postgresStore({ ...POSTGRES, table: 't', ...more }),
    },
  },
  './cassandra': {
    refused: {
      cassandraStore: (more) => cassandraStore({ ...CASSANDRA, ...more }),
      'cassandraStore with a client': (more) =>
        cassandraStore({ ...TABLE, client: { execute: async () => ({}) }, ...more }),
      'cassandraStore credentials': (more) =>
        cassandraStore({ ...CASSANDRA, credentials: { username: 'a', password: 'b', ...more } }),
    },
  },
  './avro': { refused: { avro: (more) => avro('string', more) } },
  './sites': {
    refused: {
      synchronizer: (more) => synchronizer(cache, more),
      'direct site': (more) => reach(direct({ us: { nodes, ...more } })),
      'direct shared': (more) => reach(direct({ us: { nodes } }, more)),
      'Synchronizer.syncAcrossRegions': (more) => withSynchronizer((one) => one.syncAcrossRegions('k', more)),
      'Synchronizer.syncAcrossRegions selection': (more) =>
        withSynchronizer((one) => one.syncAcrossRegions({ keys: [], ...more })),
    },
  },
  './warming': {
    refused: {
      Warmer: (more) => new Warmer(cache, more),
      ...casesOf('Warmer', () => new Warmer(cache), {
        warm: [[['k']]],
        warmAcrossRegions: [[['us']]],
        schedule: [['nightly']],
        onMessage: [['news']],
        onEvent: [[new EventEmitter(), 'sale']],
        predictive: [[]],
      }),
    },
  },
  './otel': { refused: { startTracing } },
  './admin': {
    refused: {
      connectAdmin: (more) => connectAdmin({ nodes, ...more }),
      'connectAdmin tls': (tls) => connectAdmin({ nodes, tls }),
      ...casesOf('Admin', () => admin, {
        ...callsWithoutArguments(
          'getMetrics',
          'getMetricFamilies',
          'getHotKeys',
          'getBigKeys',
          'getSlowCalls',
          'getClients',
        ),
        ...callsWithoutArguments('verify', 'getEvents', 'followEvents', 'rebalance'),
        ...callsWithArgument('none', 'failbackNode', 'drainNode', 'decommissionNode'),
        failoverNode: [['none', 'other']],
      }),
      ...casesOf('AdminAlerts', () => admin.alerts, callsWithArgument('a', 'set')),
      ...casesOf('AdminBackups', () => admin.backups, {
        ...callsWithArgument('b', 'create', 'show', 'verify', 'restore', 'delete'),
        list: [[]],
      }),
      ...casesOf('AdminGroups', () => admin.groups, callsWithArgument('g', 'create', 'alter')),
      'AdminGroups.alter wait': (more) => admin.groups.alter('g', {}, more),
      ...casesOf('AdminJobs', () => admin.jobs, {
        ...callsWithArgument('j', 'schedule', 'start', 'run'),
        apply: [[[]]],
      }),
      ...casesOf('AdminRegions', () => admin.regions, callsWithArgument('r', 'create', 'alter')),
      addSite: (more) => addSite(site(), [], more),
      removeSite: (more) => removeSite('us', [site()], more),
      promoteSite: (more) => promoteSite('us', [site()], more),
      'connectAdmin auth': async (more) =>
        (await connectAdmin({ nodes, ...PATIENT, auth: { token: 'abc', ...more } })).close(),
      ...casesOf('Admin', () => admin, {
        recover: [[], { acceptLoss: true }],
        forceRecovery: [[], { dryRun: true }],
      }),
      'AdminRegions.drop': (more) => admin.regions.drop('none', more),
      'AdminJobs.apply jobs': (more) => admin.jobs.apply([{ ...JOB, ...more }], { dryRun: true }),
      'removeSite sites': (more) => removeSite('us', [site(more)], { dryRun: true }),
    },
    warned: casesOf('Admin', () => admin, { checkSafe: [[]] }),
  },
  './proxy': {
    refused: {
      startProxy: (more) => startProxy({ nodes, ...more }),
      'startProxy embedded': (embedded) => startProxy({ embedded }),
      'startProxy listenTls': (more) => startProxy({ nodes, listenTls: { cert: 'a', key: 'b', ...more } }),
    },
  },
  './kafka': {
    refused: {
      kafka: (more) => kafka({ ...KAFKA, ...more }),
      'kafka sasl': (more) => kafka({ ...KAFKA, sasl: { mechanism: 'OAUTHBEARER', token: 'abc', ...more } }),
    },
    warned: {
      'kafka tls': (more) => kafka({ ...KAFKA, tls: { ...{ minVersion: 'TLSv1.3' }, ca: 'pem', ...more } }),
    },
  },
}

async function reach(bus: Bus): Promise<void> {
  const clients = bus.clients?.('default', 'eu')
  await clients?.of({ name: 'us', address: '' })
  await clients?.close()
}

async function withSynchronizer(use: (one: Synchronizer) => Promise<unknown>): Promise<void> {
  const one = await synchronizer(cache, { site: 'eu', onError: () => {} })
  await use(one).finally(() => one.close())
}

async function failureOf(call: Case, more: object): Promise<CacheError | undefined> {
  try {
    await call(more)
    return undefined
  } catch (error) {
    return error as CacheError
  }
}

function recordWarnings(): () => string[] {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => warn.mockRestore())
  return () => warn.mock.calls.map(([message]) => String(message))
}

/** A counter that gives each case a different unknown option name, because the same warning is emitted only once. */
let count = 0

describe.each(Object.entries(ENTRY_POINTS))(
  'unknown options in the entry point %s',
  (_, { refused = {}, warned = {} }) => {
    for (const [name, call] of Object.entries(refused))
      it(`${name} rejects an unknown option`, async () => {
        const error = await failureOf(call, { colour: 'secret' })
        expect(error?.message).toContain('colour')
        expect(error?.code).toMatch(/^(INVALID_ARGUMENT|CONFIGURATION)$/)
      })

    for (const [name, call] of Object.entries(warned))
      it(`${name} ignores an unknown option and emits a warning`, async () => {
        const warnings = recordWarnings()
        const usual = await failureOf(call, {})
        expect(warnings()).toEqual([])
        const member = `tiemout${++count}`
        expect((await failureOf(call, { [member]: 'secret' }))?.code).toBe(usual?.code)
        expect(warnings()).toEqual([expect.stringContaining(member)])
        expect(warnings()[0]).not.toContain('secret')
      })
  },
)

describe('coverage of the unknown-option tests', () => {
  const read = (file: string): string => readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8')

  it('every entry point has test cases', () => {
    const exported = Object.keys(JSON.parse(read('package.json')).exports)
    expect(exported.filter((name) => !(name in ENTRY_POINTS))).toEqual(['./package.json'])
  })

  it('every documented function that takes options has a test case', () => {
    const documented = read('docs/reference/api.md')
      .split(/^### /m)
      .flatMap((section) => {
        const [owner = ''] = section.split('\n')
        const methods = section.matchAll(/^- `(?:static )?(\w+)[^`]*\b(?:options|changes)\??:/gm)
        const names = [...methods].map(([, name]) => (name === 'constructor' ? owner : `${owner}.${name}`))
        return /^function [^`]*\boptions\??:/m.test(section) ? [owner] : names
      })
    const cases = Object.values(ENTRY_POINTS).flatMap(({ refused, warned }) =>
      Object.keys({ ...refused, ...warned }),
    )
    expect(documented.length).toBeGreaterThan(100)
    expect(documented.filter((name) => !cases.includes(name)).sort()).toEqual([
      // This method needs no test case, because the Cassandra driver implements it and ringcache only calls it.
      'CassandraClient.execute',
      // This method needs a database, so it is tested in test/services/postgres-invalidator.test.ts.
      'PostgresInvalidator.flush',
      // This method must accept unknown options, because express-rate-limit passes all its own options.
      'RingcacheRateLimitStore.init',
    ])
  })
})

it.each<[string, () => unknown]>([
  ['compression.enabled must be true or false', () => connectWith({ compression: { enabled: 'no' } })],
  ['leave out the option region', () => reach(direct({ us: { nodes, region: 'rows' } }))],
  ['extend must be an object', () => cache.withLock('k', (lock) => lock.extend('30s' as never))],
  ['has no option "version"', () => cache.delete('k', { when: { version, valueVersion: version } })],
  ['leave out the option tls', () => withTestCluster((one) => one.connect({ tls: true }))],
  ['another batchSize', () => [5, 7].map((batchSize) => cache.region('rows', { store, batchSize }))],
])('an option that would have no effect is refused with the message "%s"', async (message, call) => {
  expect(await failureOf(call, {})).toMatchObject({
    code: 'INVALID_ARGUMENT',
    message: expect.stringContaining(message),
  })
})

it('close can be used as a signal handler', async () => {
  const client = await cluster.connect()
  await client.close('SIGTERM' as never)
  await expect(client.get('k')).rejects.toMatchObject({ code: 'CLOSED' })
})
