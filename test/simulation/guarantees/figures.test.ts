/** Tests the metrics of real nodes by comparing them with traffic whose counts are known. */

import { randomBytes } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import type { Cache, CallOptions } from '../../../src/index.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { MetricSample } from '../../../src/observability/metric-families.ts'
import type { MetricName } from '../../../src/observability/metrics.ts'
import type { TestCluster, TestNode } from '../../../src/testing/index.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'
import { WatchedStore } from '../../support/databases/watched-store.ts'
import { hotKeysOf } from '../../support/workloads/hot-keys.ts'

const times = <T>(count: number, make: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i))

function samplesOf({ nodes }: TestCluster, name: MetricName): MetricSample[] {
  return nodes
    .flatMap(({ core }) => core?.metrics() ?? [])
    .flatMap((family) => (family.name === name ? family.samples : []))
}

/** Returns the sum, over all nodes, of the metric's series that have the `wanted` labels. */
function total(cluster: TestCluster, name: MetricName, wanted: Record<string, string> = {}): number {
  return samplesOf(cluster, name)
    .filter(({ labels }) => Object.entries(wanted).every(([label, value]) => labels[label] === value))
    .reduce((sum, { value }) => sum + value, 0)
}

function countsOf(cluster: TestCluster, region = 'default'): Record<string, number> {
  const names = ['hits', 'misses', 'sets', 'deletes', 'errors', 'evictions', 'expirations'] as const
  const counts = names.map(
    (name) => [name, total(cluster, `ringcache_region_${name}_total`, { region })] as const,
  )
  return Object.fromEntries(counts.filter(([, count]) => count > 0))
}

function timedCalls(cluster: TestCluster, kind: string): number {
  return total(cluster, 'ringcache_request_duration_seconds', { kind, le: '+Inf' })
}

describe('the counters of a region', () => {
  it('match the calls that were made, and count each entry once despite its replicas', async () => {
    const regions = [{}, { name: 'small', maxEntries: 30 }]
    const { cluster, cache, run, time } = await openOwnCluster({}, { regions })
    await run(cache.mset(times(40, (i) => [`k${i}`, i] as const)))
    await run(Promise.all(times(7, (i) => cache.set(`short${i}`, i, { ttl: '1s' }))))
    await run(cache.mdelete(times(5, (i) => `k${i}`)))
    await run(cache.mget(times(40, (i) => `k${i}`)))
    await time.advance(10_000)
    expect(countsOf(cluster)).toEqual({ sets: 47, deletes: 5, hits: 35, misses: 5, expirations: 7 })
    expect([timedCalls(cluster, 'read'), timedCalls(cluster, 'write')]).toEqual([40, 52])
    expect(await run(cache.stats())).toMatchObject({ hits: 35, misses: 5, hitRate: 0.875, entries: 35 })
    expect(total(cluster, 'ringcache_region_entries')).toBe(35)
    expect(total(cluster, 'ringcache_entries')).toBe(3 * 35)
    expect(total(cluster, 'ringcache_client_streams')).toBe(3)
    const partitions = cluster.nodes[0]?.core?.control.topology?.partitions.length ?? 0
    expect(total(cluster, 'ringcache_partitions', { role: 'primary' })).toBe(partitions)
    expect(total(cluster, 'ringcache_partitions', { role: 'backup' })).toBe(2 * partitions)

    await run(cache.region('small').mset(times(200, (i) => [`k${i}`, i] as const)))
    await time.advance(2000)
    const kept = (await run(cache.region('small').keys())).length
    expect(countsOf(cluster, 'small')).toEqual({ sets: 200, evictions: 200 - kept })
    expect(total(cluster, 'ringcache_region_entries', { region: 'small' })).toBe(kept)
  })

  it('count one error and no successful write if every retry of a write is refused', async () => {
    const { cluster, cache, run, time } = await openOwnCluster({}, { regions: [{ minInSync: 3 }] })
    cluster.killNode(cluster.nodes[2] as TestNode)
    await time.advance(5000)
    const results = await run(Promise.allSettled(times(100, (i) => cache.set(`k${i}`, i))))
    expect(results.filter(({ status }) => status === 'rejected')).toHaveLength(100)
    expect(total(cluster, 'ringcache_refusals_total', { code: 'NOT_ENOUGH_REPLICAS' })).toBeGreaterThan(200)
    await time.advance(5000)
    expect(countsOf(cluster)).toEqual({ errors: 100 })
    expect(timedCalls(cluster, 'write')).toBe(0)
  })

  it('record no error for a refused write whose retry succeeds', async () => {
    const { cluster, cache, run, time } = await openOwnCluster(
      { timeout: '30s' },
      { regions: [{ minInSync: 3 }] },
    )
    const node = cluster.nodes[2] as TestNode
    cluster.killNode(node)
    await time.advance(5000)
    const writes = Promise.all(times(30, (i) => cache.set(`k${i}`, i)))
    await time.advance(3000)
    expect(total(cluster, 'ringcache_refusals_total', { code: 'NOT_ENOUGH_REPLICAS' })).toBeGreaterThan(30)
    cluster.startNode(node)
    await run(writes)
    await time.advance(5000)
    expect(countsOf(cluster)).toEqual({ sets: 30 })
  })

  it('record the error of a client that stops retrying and closes immediately', async () => {
    const { cluster, cache, run, time, failure } = await openOwnCluster({}, { regions: [{ minInSync: 3 }] })
    cluster.killNode(cluster.nodes[2] as TestNode)
    await time.advance(5000)
    await failure(cache.set('k', 1))
    await run(cache.close())
    await time.advance(5000)
    expect(countsOf(cluster)).toEqual({ errors: 1 })
  })

  it('count a "not found" answer from the near cache as a miss in applicationHitRate', async () => {
    const { cluster, cache, run } = await openOwnCluster({ nearCache: true })
    await run(cache.set('k', 1))
    for (const key of [...times(15, () => 'k'), ...times(5, () => 'absent')]) await run(cache.get(key))
    expect(await run(cache.stats())).toMatchObject({
      hitRate: 0.5,
      nearHits: 18,
      nearAbsent: 4,
      applicationHitRate: 0.75,
    })
    expect(total(cluster, 'ringcache_region_near_hits_total')).toBe(18)
  })

  it('include all near cache hits, even if a client reads too many keys to report them individually', async () => {
    const { cache, run, time, connect } = await openOwnCluster({ nearCache: true }, { nodes: 1 })
    const keys = times(1000, (i) => `k${i}`)
    for (let round = 0; round < 20; round++) {
      await run(Promise.all(keys.map((key) => cache.getOrSet(key, () => 1))))
      await time.advance(200)
    }
    await time.advance(2000)
    const { hitRate, applicationHitRate } = await run((await connect()).stats())
    expect(hitRate).toBe(0.5)
    expect(applicationHitRate).toBeCloseTo(0.95, 2)
  })

  it('record no error for calls that are redirected during a failover', async () => {
    const { cluster, cache, run } = await openOwnCluster({ timeout: '20s' })
    cluster.killNode(cluster.nodes[2] as TestNode)
    await run(cache.mget(times(100, (i) => `k${i}`)))
    expect(countsOf(cluster)).toEqual({ misses: 100 })
  })

  it('count a write once even if it is retried because its response was lost', async () => {
    const { cluster, cache, run, time } = await openOwnCluster({ timeout: '30s' }, { nodes: 1 })
    const { nodeId, core } = cluster.nodes[0] as TestNode
    cluster.network.cut(nodeId, 'app')
    const sum = cache.increment('k')
    await time.advance(20_000)
    cluster.network.healAll()
    expect(await run(sum)).toBe(1)
    expect(core?.dataPlane?.replicator.primary.answeredFromTable).toBe(1)
    expect(countsOf(cluster)).toEqual({ sets: 1 })
  })

  it('count a write-through once even if it has to wait for another write-through', async () => {
    const regions = [{}, { name: 'users', write: 'through' as const }]
    const { cluster, cache, run, connect } = await openOwnCluster({}, { nodes: 1, regions })
    const store = new WatchedStore()
    const clients = [cache, await connect()].map((client) => client.region('users', { store }))
    await run(Promise.all(clients.map((users, i) => users.set('k', i))))
    expect(countsOf(cluster, 'users')).toEqual({ sets: 2 })
  })

  it.each(['primary', 'linearizable'] as const)(
    'record one hit for a %s read of a large value',
    async (read) => {
      const { cluster, cache, run } = await openOwnCluster({}, { regions: [{ read }] })
      await run(cache.set('large', randomBytes(3 * 2 ** 20)))
      await run(cache.get('large'))
      await run(cache.getOrSet('large', () => 0))
      expect(countsOf(cluster)).toEqual({ sets: 1, hits: 2 })
    },
  )

  it("record one read for a call that waits for another client's load", async () => {
    const { cluster, cache, run, connect } = await openOwnCluster()
    const load = () => sleep(cluster.time, 300).then(() => 'loaded')
    await run(Promise.all([cache, await connect()].map((client) => client.getOrSet('k', load))))
    expect(countsOf(cluster)).toEqual({ misses: 1, hits: 1, sets: 1 })
  })
})

describe.each(['its timeout', 'a signal'])('a call that is ended by %s', (ending) => {
  const LARGE = Buffer.alloc(3 * 2 ** 20, 'x')
  const CALLS: [string, (cache: Cache, options: CallOptions) => Promise<unknown>, number][] = [
    ['set', (cache, options) => cache.set('k', 1, options), 1],
    ['increment', (cache, options) => cache.increment('k', 1, options), 1],
    ['delete', (cache, options) => cache.delete('large', options), 1],
    ['atomic group', (cache, options) => cache.atomic().set('k', 1).execute(options), 1],
    ['set of a large value', (cache, options) => cache.set('k', LARGE, options), 1],
    ['linearizable read', (cache, options) => cache.get('k', { ...options, read: 'linearizable' }), 1],
    // The node has answered this read without an error, and only the transfer of the value is stuck.
    ['read of a large value', (cache, options) => cache.get('large', options), 0],
  ]

  it.each(CALLS)('shows in the latencies, the slow calls and the errors: %s', async (_, call, errors) => {
    // In a region with `keepAfterLoss`, the client does not repeat a failed delete, which would be a second call.
    const regions = [{ keepAfterLoss: true }]
    const { cluster, cache, run, time, failure } = await openOwnCluster({ compression: false }, { regions })
    await run(cache.set('large', LARGE))
    const release = cluster.network.hold(
      ({ from, to, type }) => from !== 'app' && (to !== 'app' || type === FrameType.value),
    )
    const abort = new AbortController()
    if (ending === 'a signal') time.after(200, () => abort.abort())
    // The timeout falls between two of the node's deadline checks, so that the cancellation arrives first.
    await failure(call(cache, { timeout: 275, signal: abort.signal }))
    await time.advance(200)
    release()
    await time.advance(5000)

    const within = (le: string) => total(cluster, 'ringcache_request_duration_seconds', { le })
    expect(within('+Inf') - within('0.1')).toBe(1)
    expect(cluster.nodes.flatMap(({ core }) => core?.calls.slowLog.list() ?? [])).toHaveLength(1)
    expect(total(cluster, 'ringcache_region_errors_total')).toBe(errors)
  })
})

it('a busy node that has just started does not overestimate the access rate of any key', async () => {
  const { cluster, cache, run, time } = await openOwnCluster({}, { nodes: 1 })
  await run(cache.get('first'))
  for (let round = 0; round < 20; round++) {
    await run(Promise.all(times(1000, (i) => cache.get(i % 4 === 0 ? 'hot' : `once-${round}-${i}`))))
    await time.advance(50)
  }
  const [hot, ...others] = await hotKeysOf(cluster, 60_000)
  expect(Math.max(...others.map(({ perMinute }) => perMinute))).toBe(1)
  expect(hot?.key).toBe('hot')
  expect(Math.abs((hot?.perMinute ?? 0) / 5000 - 1)).toBeLessThan(0.2)
})

it('write-behind refuses new writes once the unflushed bytes reach the limit that the metrics show', async () => {
  const regions = [{}, { name: 'users', write: 'behind' as const, maxPendingBytes: 2 ** 20 }]
  const { cluster, cache, run, failure } = await openOwnCluster({}, { nodes: 1, regions })
  const store = new WatchedStore()
  const users = cache.region('users', { store })
  cache.on('storeError', () => {})
  store.isDown = true
  for (let i = 0; i < 4; i++) await run(users.set(`k${i}`, randomBytes(2 ** 18)))
  expect(total(cluster, 'ringcache_region_unflushed_writes')).toBe(4)
  expect(total(cluster, 'ringcache_region_unflushed_limit_bytes')).toBe(2 ** 20)
  expect(total(cluster, 'ringcache_region_unflushed_bytes') / 2 ** 20).toBeCloseTo(1, 0.5)
  expect(await failure(users.set('more', 1))).toMatchObject({ code: 'OVERLOADED' })
  store.isDown = false
})

it('job counters are exported as 0 before the first run, so that a first failure shows as an increase', async () => {
  const { cluster } = await openOwnCluster({}, { nodes: 1 })
  expect(samplesOf(cluster, 'ringcache_job_runs_total')).toContainEqual({
    labels: { kind: 'cleanup', result: 'failed' },
    value: 0,
  })
  expect(samplesOf(cluster, 'ringcache_job_runs_missed_total')).toContainEqual({
    labels: { kind: 'cleanup' },
    value: 0,
  })
})
