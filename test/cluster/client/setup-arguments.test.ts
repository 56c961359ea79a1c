/**
 * Passes automatically generated wrong arguments to `connect`, and to the entry points for warming, sites,
 * administration, tests, nodes and proxies. If a call fails, the error must be INVALID_ARGUMENT. If a call accepts an
 * unawaited promise as an argument, it must warn. Effects are compared only for the calls that act on sites.
 */

import { EventEmitter } from 'node:events'
import { isDeepStrictEqual } from 'node:util'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { LevelStore } from '../../../src/adapters/level/level-store.ts'
import { EveryNode } from '../../../src/admin/every-node.ts'
import * as adminExports from '../../../src/admin/index.ts'
import { AdminSites } from '../../../src/admin/sites/admin-sites.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { clientMetrics, compareVersions, prometheusText } from '../../../src/index.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { IgnoredArguments } from '../../../src/kernel/option-checks.ts'
import { CacheNode, type CacheNodeOptions } from '../../../src/node/index.ts'
import { clusterPorts } from '../../../src/proxy/cluster.ts'
import { type ProxyOptions, resolveProxy } from '../../../src/proxy/options.ts'
import * as sitesExports from '../../../src/sites/index.ts'
import { createTestCluster, memoryStore, TestCluster } from '../../../src/testing/index.ts'
import { Warmer } from '../../../src/warming/warmer.ts'
import {
  callMethod,
  isRecord,
  methodsOf,
  wrongArguments,
  wrongOptions,
} from '../../support/generators/wrong-arguments.ts'
import { linkedSites } from '../../support/sites/linked-sites.ts'
import { siteOf } from '../../support/sites/sites.ts'

afterEach(() => void vi.restoreAllMocks())

const ignore = (): void => {}
const CONNECT = {
  nodes: ['one:1'],
  region: 'default',
  keyPrefix: 'p:',
  longKeys: 'hash',
  ttl: '1h',
  durability: 'one',
  read: 'primary',
  timeout: '1s',
  connectTimeout: '1s',
  newCluster: 'adopt',
  retry: ignore,
  maxPending: 10,
  serializer: 'json',
  compression: true,
  circuitBreaker: { failures: 2 },
  nearCache: true,
  encryption: false,
  auth: { token: 'token' },
  name: 'app',
}
const WARM = {
  load: () => new Map(),
  refresh: true,
  ttl: '1h',
  grace: '1h',
  tags: ['tag'],
  accessControl: { roles: ['admin'] },
  ttlJitter: 0,
  batchSize: 10,
  concurrency: 1,
  rate: 1000,
  total: 1,
  onProgress: ignore,
  signal: new AbortController().signal,
}

const { signal } = WARM

/** The correct arguments of each method. */
type Rows = Record<string, readonly unknown[]>

interface Handling {
  /** Completes a call, and returns its effect. An accepted mistake must have the effect of the intended call. */
  readonly finish?: (call: Promise<unknown>) => Promise<unknown>
  /** Matches the cases that have another documented outcome. */
  readonly except?: RegExp
}

async function checkRows(
  target: object,
  rows: Rows,
  { finish = dispose, except }: Handling = {},
): Promise<void> {
  const warn = vi.spyOn(IgnoredArguments.prototype, 'warn').mockImplementation(ignore)
  const faults: string[] = []
  for (const [method, args] of Object.entries(rows)) {
    const attempt = (given: readonly unknown[]) =>
      finish((async () => callMethod(target, method, given))()).then(
        (effect) => ({ effect, error: undefined }),
        (error: unknown) => ({ effect: undefined, error }),
      )
    expect.soft((await attempt(args)).error, method).toBeUndefined()
    const last = args.at(-1)
    const options = isRecord(last) && method !== 'stopNode' ? last : {}
    for (const { title, wrong, meanings, args: given } of [
      ...wrongArguments(args),
      ...wrongOptions(args, options),
    ]) {
      warn.mockClear()
      const outcome = await attempt(given)
      const { error, effect } = outcome
      if (error instanceof CacheError && error.code === 'INVALID_ARGUMENT') continue
      const isUnnoticed = wrong instanceof Promise && warn.mock.calls.length === 0
      let isMeant = effect === undefined
      for (const meant of meanings) isMeant ||= isDeepStrictEqual(outcome, await attempt(meant))
      const fault = `${method}: ${title}: ${Object(error).code ?? error ?? 'succeeded'}`
      if ((error !== undefined || isUnnoticed || !isMeant) && !except?.test(fault)) faults.push(fault)
    }
  }
  expect.soft(faults.join('\n')).toBe('')
}

async function dispose(call: Promise<unknown>): Promise<void> {
  const result = Object(await call)
  await (result.stop ?? result.close)?.call(result)
}

function expectComplete(names: readonly string[], rows: Rows, others: readonly string[] = []): void {
  expect([...Object.keys(rows), ...others].sort()).toEqual(names.toSorted())
}

async function openCluster() {
  const cluster = await createTestCluster({ nodes: 1 })
  onTestFinished(() => cluster.close())
  return {
    cluster,
    cache: await cluster.connect(),
    finish: (call: Promise<unknown>) => cluster.run(dispose(call)),
  }
}

it('compareVersions and the functions for client metrics refuse wrong arguments', async () => {
  const { cache } = await openCluster()
  const version = { partitionEpoch: 1, sequence: 2 }
  await checkRows(
    { compareVersions, clientMetrics, prometheusText },
    { compareVersions: [version, version], clientMetrics: [cache], prometheusText: [cache] },
  )
})

it('connect and startProxy refuse wrong options', async () => {
  // These functions are the steps that validate the options before a socket is opened.
  const connect = (options: object) => resolveSettings(options ?? {})
  const startProxy = (options: ProxyOptions) => clusterPorts(options, resolveProxy(options), ignore)
  const { nodes, auth, timeout, connectTimeout } = CONNECT
  const listening = {
    listen: '127.0.0.1:0',
    http: '127.0.0.1:1',
    listenTls: { cert: 'cert', key: 'key' },
    insecure: false,
  }
  await checkRows(
    { connect, startProxy },
    {
      connect: [CONNECT],
      startProxy: [{ nodes, auth, timeout, connectTimeout, lazy: true, ...listening }],
    },
  )
  await checkRows(
    { startProxy },
    { startProxy: [{ embedded: { memory: '64mb' }, databases: { 0: 'default' }, onWarning: ignore }] },
  )
})

it('CacheNode.start refuses wrong options before it opens the data directory', async () => {
  const accepted = new Error('the options were accepted')
  vi.spyOn(LevelStore, 'open').mockRejectedValue(accepted)
  const start = (options: CacheNodeOptions) =>
    CacheNode.start(options).catch((error: unknown) => error === accepted || Promise.reject(error))
  const config = {
    nodes: [{ id: 'one', address: '127.0.0.1:1', dataDir: 'unused' }],
    log: { level: 'silent' },
  }
  await checkRows(
    { start },
    { start: [{ config, nodeId: 'one', join: ['127.0.0.1:2'], log: silentLog, isEmbedded: true }] },
    { except: /(config|nodeId) is .*CONFIGURATION/ },
  )
})

it('a warmer refuses wrong arguments', async () => {
  const { eu, run } = await linkedSites(['eu', 'us'])
  const host = eu.cluster.clientHost('app')
  const warmer = new Warmer(eu.cache, { host })
  const trigger = { source: () => [], maxQueued: 5, signal }
  const rows = {
    warm: [['key'], WARM],
    schedule: ['job', { cron: '0 3 * * *', timeZone: 'UTC', source: () => [] }],
    // No key matches the pattern, so the warmer never opens a real connection to the other site.
    warmAcrossRegions: [
      ['us'],
      { keys: ['a*'], hotKeys: { getHotKeys: async () => [] }, synchronizer: eu.sync, rate: 10, signal },
    ],
    onMessage: ['news', trigger],
    onEvent: [new EventEmitter(), 'login', trigger],
    predictive: [
      {
        name: 'own',
        analysisWindow: '7d',
        predictionHorizon: '2h',
        threshold: 0.5,
        maxKeys: 5,
        timeZone: 'UTC',
      },
    ],
  }
  expectComplete(methodsOf(warmer), rows, ['close'])
  const finish = (call: Promise<unknown>) => run(dispose(call))
  // A warmer rethrows whatever its iterator of keys or sites throws.
  await checkRows(warmer, rows, { finish, except: /^warm\w*: argument 1 is an iterator that throws/ })
  const newWarmer = (...args: unknown[]): unknown => Reflect.construct(Warmer, args)
  await checkRows({ newWarmer }, { newWarmer: [eu.cache, { onError: ignore, stateRegion: 'default', host }] })
})

it('the functions of ringcache/sites refuse wrong arguments', async () => {
  const { cache, finish } = await openCluster()
  const rows = {
    synchronizer: [cache, { site: 'eu', bus: sitesExports.direct(), onError: ignore, queueBytes: 1000 }],
    direct: [{ us: 'us:1' }, {}],
  }
  expectComplete(Object.keys(sitesExports), rows)
  await checkRows(sitesExports, rows, { finish })
  await checkRows(sitesExports, { direct: [{ us: cache }] })
})

it('a synchronizer refuses a wrong argument or treats it like the intended argument', async () => {
  const { eu, run } = await linkedSites(['eu', 'us'])
  await run(eu.cache.set('key', 1))
  const versions = Object.assign([], { version: (await run(eu.cache.getEntry('key')))?.version })
  await run(eu.cache.set('key', 2))
  const rows = {
    on: ['conflict', ignore],
    resolveConflict: ['key', 3, versions],
    syncAcrossRegions: ['key', { regions: ['us'], signal, onProgress: ignore }],
  }
  expectComplete(methodsOf(eu.sync), rows, ['status', 'close'])
  const finish = async (call: Promise<unknown>) => JSON.stringify(await run(call))
  await checkRows(eu.sync, rows, { finish, except: /^resolveConflict: argument 2 .*SERIALIZATION/ })
  for (const selection of [{ keys: ['key'] }, { pattern: ['k*'] }])
    await checkRows(eu.sync, { syncAcrossRegions: [selection] }, { finish })
})

it('the functions of ringcache/admin refuse a wrong argument or treat it like the intended argument', async () => {
  const linked = await linkedSites(['eu', 'us'], { sites: { source: 'eu' } })
  const third = await createTestCluster({ nodes: 1, site: 'ap', beside: linked.eu.cluster })
  onTestFinished(() => third.close())
  const sites = [await siteOf('eu', linked.eu.cluster), await siteOf('us', linked.us.cluster)]
  const newcomer = await siteOf('ap', third)
  // The changes are recorded instead of applied, so that every call finds the same sites.
  const changes: unknown[] = []
  vi.spyOn(AdminSites.prototype, 'change').mockImplementation(async (...args) => void changes.push(args))
  vi.spyOn(AdminSites.prototype, 'clear').mockImplementation(async () => void changes.push('clear'))
  const finish = async (call: Promise<unknown>) => {
    changes.length = 0
    const outcome = await linked.run(call).catch((error: unknown) => {
      expect(changes).toEqual([])
      throw error
    })
    return [outcome, ...changes]
  }
  const options = { regions: ['default'], confirm: ignore }
  const rows = {
    addSite: [newcomer, sites, { ...options, mode: 'copy', source: 'eu', onGap: 'clear', keep: true }],
    removeSite: ['us', sites, { ...options, keep: true }],
    promoteSite: ['us', sites, { ...options, dryRun: true }],
  }
  expectComplete(Object.keys(adminExports), rows, ['connectAdmin'])
  await checkRows(adminExports, rows, { finish })
  const addSite = (site: adminExports.Site) => adminExports.addSite(site, sites)
  // An array of addresses works, because protobuf encoding joins the addresses with commas.
  await checkRows(
    { addSite },
    { addSite: [newcomer] },
    { finish, except: /address is in an array: succeeded/ },
  )
  // The first request is replaced, so that no connection is opened.
  vi.spyOn(EveryNode.prototype, 'list').mockImplementation(vi.fn())
  const { nodes, auth, timeout, connectTimeout } = CONNECT
  await checkRows(adminExports, { connectAdmin: [{ nodes, auth, timeout, connectTimeout, tls: false }] })
})

it('a test cluster and a memory store refuse wrong arguments', async () => {
  const { cluster, finish } = await openCluster()
  const rows = {
    clientHost: ['app'],
    connect: [{}, 'app'],
    run: [Promise.resolve(), 1000],
    waitFor: [() => true, 1000],
  }
  await checkRows(cluster, rows, {
    // These methods advance the time themselves.
    finish: (call) => call.then(() => finish(call)),
    except: /^run: argument 1 is a promise: succeeded/,
  })
  const node = cluster.addNode()
  const nodeRows = {
    stopNode: [node],
    killNode: [node, { what: 'process' }],
    startNode: [node, { disk: 'kept' }],
  }
  await checkRows(cluster, nodeRows, {
    finish: (call) => cluster.run(call).then(() => void cluster.killNode(node)),
  })
  expectComplete(methodsOf(cluster), { ...rows, ...nodeRows }, ['addNode', 'start', 'isServing', 'close'])
  const create = (...args: unknown[]): unknown => Reflect.construct(TestCluster, args)
  await checkRows(
    { create },
    {
      create: [
        {
          nodes: 1,
          seed: 2,
          site: 'us',
          beside: cluster,
          regions: [{ name: 'users' }],
          node: {},
          network: {},
        },
      ],
    },
  )
  await checkRows({ memoryStore }, { memoryStore: [{}] })
})
