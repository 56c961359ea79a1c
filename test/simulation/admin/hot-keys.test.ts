/**
 * Tests the detection and mitigation of hot keys, and the listings of big keys, slow calls, clients and lock holders,
 * on real nodes in virtual time.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import { InspectionAdmin } from '../../../src/node/admin/inspection-admin.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import {
  mergedBigKeys,
  mergedClients,
  mergedSlowCalls,
} from '../../../src/observability/cluster/merged-inspection.ts'
import type { Caller } from '../../../src/security/audited-admin.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { Opcode, Operation } from '../../../src/wire/operations.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'
import { SimulatedCpu } from '../../support/clusters/simulated-cpu.ts'
import { sized } from '../../support/runner/test-size.ts'
import { hotKeysOf, mitigate, topKeysFound } from '../../support/workloads/hot-keys.ts'
import { lockState } from '../harness/lock-state.ts'

const ALL = { region: '', limit: 0 }

function as(...roles: string[]): Caller {
  return { identity: { name: 'operator', roles, proof: 'token' }, address: '' }
}

function askAll<T>(cluster: TestCluster, ask: (admin: InspectionAdmin) => Promise<T>): Promise<T[]> {
  const cores = cluster.nodes.flatMap(({ core }) => core ?? [])
  return cluster.run(Promise.all(cores.map((core) => ask(new InspectionAdmin(core)))))
}

async function slowCalls(cluster: TestCluster, caller = as('admin')) {
  return mergedSlowCalls(await askAll(cluster, (admin) => admin.listSlowCalls(ALL, caller)))
}

/** Reads the key 100 times per second for the given number of seconds. */
async function keepReading(cluster: TestCluster, cache: Cache, key: string, seconds: number): Promise<void> {
  for (let i = 0; i < 10 * seconds; i++) {
    await cluster.run(Promise.all(Array.from({ length: 10 }, () => cache.get(key))))
    await cluster.time.advance(100)
  }
}

describe('hot keys', () => {
  it('at least 19 of the 20 hottest keys are detected under a Zipf distribution with exponent 0.99', {
    timeout: 120_000,
  }, async () => {
    expect(await topKeysFound(sized(10_000, 1_000_000), sized(2000, 10_000), 1)).toBeGreaterThanOrEqual(19)
  })

  it.each([
    { coherent: false, method: 'get' },
    { coherent: true, method: 'getOrSet' },
  ] as const)(
    "nearCache: 'hot' serves 90 % of a hot key's reads locally, even while the key changes (%o)",
    async (given) => {
      const { removed, behindMax } = await mitigate({ ...given, seconds: sized(2, 10) })
      expect(removed).toBeGreaterThanOrEqual(0.9)
      expect(behindMax).toBeLessThanOrEqual(given.coherent ? 0 : 1)
    },
  )

  it('a key stays hot while the near cache serves it, and leaves the near cache once reads become rare', async () => {
    const { cluster, cache, run, time } = await openOwnCluster({
      nearCache: 'hot',
      name: 'web',
      keyPrefix: 'p:',
    })
    await run(
      cache.mset([
        ['hot', 1],
        ['cold', 2],
      ]),
    )
    await run(cache.get('cold'))
    await keepReading(cluster, cache, 'hot', 25)
    expect([cache.peek('hot'), cache.peek('cold')]).toEqual([1, undefined])
    const [top] = await hotKeysOf(cluster, 10_000)
    expect(top).toMatchObject({ key: 'p:hot', region: 'default', client: 'web' })
    expect((top?.perMinute ?? 0) / 6000).toBeCloseTo(1, 0.5)
    expect(top?.nearHitsPerMinute).toBeGreaterThan(0.95 * (top?.perMinute ?? 0))
    await time.advance(20_000)
    await run(cache.get('hot'))
    expect(cache.peek('hot')).toBeUndefined()
    expect((await hotKeysOf(cluster, 10_000))[0]?.perMinute).toBeLessThan(10)
    // Expect 2,500 reads per minute, because the key had 2,500 reads and the node is less than a minute old.
    expect(((await hotKeysOf(cluster, 300_000))[0]?.perMinute ?? 0) / 2500).toBeCloseTo(1, 1)
  })

  it('reads count towards hot keys even if an embedded node answers them in its own process', async () => {
    const { cluster } = await openOwnCluster({}, { nodes: 1 })
    const { core, host } = cluster.nodes[0] as TestNode
    const op = Object.assign(new Operation(), { opcode: Opcode.get, keyEnd: 3 })
    for (let i = 0; i < 50; i++) (core as NodeCore).local.read(op, Buffer.from('own'), host.monotonicMs())
    expect(await hotKeysOf(cluster, 1000)).toMatchObject([{ key: 'own', perMinute: 3000 }])
  })
})

it('the list of big keys shows each existing key once, sorted by size, and can be filtered by region', async () => {
  const { cluster, cache, run } = await openOwnCluster({ compression: false })
  await run(
    cache.mset(Array.from({ length: sized(200, 7000) }, (_, i) => [`k${i}`, Buffer.alloc(i % 100)] as const)),
  )
  await run(cache.set('huge', Buffer.alloc(300_000)))
  await run(cache.set('gone', Buffer.alloc(400_000)))
  await run(cache.region('sessions').set('large', Buffer.alloc(5000)))
  await run(cache.delete('gone'))
  const big = async (region: string) =>
    mergedBigKeys(await askAll(cluster, (admin) => admin.listBigKeys({ region, limit: 2 }, as('admin'))))
  expect((await big('')).slice(0, 3)).toMatchObject([
    { key: 'huge', bytes: 300_000 },
    { key: 'large', region: 'sessions', bytes: 5000 },
    { bytes: 99 },
  ])
  expect(await big('sessions')).toHaveLength(1)
  await expect(big('nowhere')).rejects.toMatchObject({ code: 'UNKNOWN_REGION' })
})

describe('slow calls', () => {
  const FAR = { network: { latencyMinMs: 10, latencyMaxMs: 10 } }

  it('the count of slow calls includes unsampled writes, but excludes waits for a lock', async () => {
    const { cluster, cache, run } = await openOwnCluster({ name: 'web' }, FAR)
    await run(Promise.all(Array.from({ length: 3000 }, (_, i) => cache.set(`k${i}`, Buffer.alloc(7)))))
    await run(cache.lock('job', { ttl: '2s' }))
    await run(cache.lock('job', { waitTimeout: '1s' }).catch(() => {}))
    const calls = await slowCalls(cluster)
    expect(calls.reduce((sum, { count }) => sum + count, 0)).toBe(3000)
    expect(calls[0]).toMatchObject({
      operation: 'set',
      region: 'default',
      bytes: 7,
      client: 'web',
      cause: 'replicas',
    })
    expect(calls[0]?.key).toMatch(/^k\d+$/)
  })

  it('a slow write of a large value is listed with the cause "size"', async () => {
    const { cluster, cache, run } = await openOwnCluster({ compression: false }, FAR)
    await run(cache.set('video', Buffer.alloc(1_000_000)))
    expect(await slowCalls(cluster)).toMatchObject([
      { key: 'video', operation: 'set', bytes: 1_000_000, cause: 'size' },
    ])
  })

  it('a read that waited in the socket of a stalled node is reported as slow', async () => {
    const { cluster, cache, run } = await openOwnCluster({}, { nodes: 1 })
    await run(cache.set('k', 'value'))
    const { host } = cluster.nodes[0] as TestNode
    host.pause()
    const read = cache.get('k')
    await cluster.time.advance(400)
    host.resume()
    await run(read)
    const calls = await slowCalls(cluster)
    expect(calls).toMatchObject([{ operation: 'get', key: 'k', bytes: 5, cause: 'stall', stalledBy: '' }])
    expect(calls[0]?.durationMs).toBeGreaterThanOrEqual(350)
  })

  it('names the kind of work that stalled the node, and counts its time', async () => {
    const { cluster, cache, run } = await openOwnCluster({}, { nodes: 1 })
    await run(cache.set('k', 'value'))
    const { host, core } = cluster.nodes[0] as TestNode
    const cpu = new SimulatedCpu(host, cluster.time)
    const step = (): boolean => {
      cpu.spend(400)
      return false
    }
    core?.ports.work.task('compaction', step).wake()
    await run(cache.get('k'))
    expect(await slowCalls(cluster)).toMatchObject([{ cause: 'stall', stalledBy: 'compaction' }])
    expect(core?.ports.work.times.totalsMs.get('compaction')).toBeCloseTo(400)
  })
})

it('a client is listed once, with its request rate summed over all nodes', async () => {
  const { cluster, cache, connect } = await openOwnCluster({ name: 'web' })
  await connect({ name: 'idle' })
  await keepReading(cluster, cache, 'k', 3)
  const clients = mergedClients(await askAll(cluster, (admin) => admin.listClients(ALL)))
  expect(clients).toMatchObject([
    { name: 'web', address: 'app', identity: 'anyone', perSecond: expect.closeTo(100, -1) },
    { name: 'idle', perSecond: 0 },
  ])
})

it("the list of locks still names a lock's holder after a failover", async () => {
  const { cluster, cache, run, connect } = await openOwnCluster({ name: 'worker' })
  await cluster.waitFor(() =>
    cluster.nodes.every(({ core }) => core?.dataPlane?.topology.featureLevel === SUPPORTED_LEVELS.max),
  )
  await run(cache.lock('job', { ttl: '30s' }))
  const { primary } = lockState(cluster, 'job')
  const operator = await connect({ timeout: '20s' })
  cluster.killNode(cluster.nodes.find(({ nodeId }) => nodeId === primary) as TestNode)
  expect(await run((operator as CacheClient<unknown>).locks.list())).toMatchObject([
    { key: 'job', holderName: { name: 'worker', address: 'app' } },
  ])
})

it('the lists of hot keys, big keys and slow calls hide keys that the caller may not read', async () => {
  const guarded = await GuardedCluster.open({ network: { latencyMinMs: 10, latencyMaxMs: 10 } })
  const { cluster } = guarded
  onTestFinished(() => cluster.close())
  await guarded.allow({ pattern: 'open:*', permissions: ['read'], roles: ['viewer'] })
  const owner = await guarded.connect('admin')
  const write = async (key: string, options = {}): Promise<void> => {
    await cluster.run(owner.set(key, 'value', options))
    await cluster.time.advance(1000)
  }
  await write('open:1')
  await write('closed:1')
  await write('open:reserved', { accessControl: { roles: ['hr'] } })
  const seen = async (caller: Caller): Promise<string[][]> => {
    const hot = await askAll(cluster, (admin) => admin.listHotKeys({ ...ALL, windowMs: 0 }, caller))
    const big = await askAll(cluster, (admin) => admin.listBigKeys(ALL, caller))
    const lists = [hot.flatMap(({ keys }) => keys), mergedBigKeys(big), await slowCalls(cluster, caller)]
    return lists.map((list) => list.map(({ key }) => key).sort())
  }
  expect(await seen(as('viewer'))).toEqual(Array(3).fill(['', '', 'open:1']))
  expect(await seen(as('viewer', 'hr'))).toEqual(Array(3).fill(['', 'open:1', 'open:reserved']))
  await cluster.run(owner.delete('open:reserved'))
  expect((await seen(as('viewer'))).flat()).not.toContain('open:reserved')
})
