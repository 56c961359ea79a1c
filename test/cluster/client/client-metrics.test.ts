/** Tests the metrics that a client collects, against a simulated cluster that runs the real node code. */

import { afterAll, beforeAll, expect, it } from 'vitest'
import { clientMetrics, prometheusText } from '../../../src/index.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, memoryStore, type TestCluster } from '../../../src/testing/index.ts'
import { openObserved } from '../../support/clients/observed-client.ts'
import { sized } from '../../support/runner/test-size.ts'

let cluster: TestCluster
beforeAll(async () => {
  cluster = await createTestCluster({
    regions: [{}, { name: 'rows' }],
    network: { latencyMinMs: 1, latencyMaxMs: 1 },
  })
})
afterAll(() => cluster.close())

it('client metrics count near-cache hits, loads and stale answers per region, and errors per error code', async () => {
  const cache = await openObserved(cluster, { nearCache: true })
  cache.on('loaderError', () => {})
  const options = { ttl: 100, grace: '1h' } as const
  await cluster.run(cache.getOrSet('k', () => sleep(cluster.time, 40).then(() => 1), options))
  await cluster.run(cache.get('absent'))
  await cluster.run(cache.get('absent'))
  await cluster.time.advance(200)
  expect(await cluster.run(cache.getOrSet('k', () => Promise.reject(new Error('down')), options))).toBe(1)
  const rows = cache.region('rows', { store: memoryStore() })
  await cluster.run(rows.mget(['a', 'b']))
  await cluster.run(cache.set('text', 'a'))
  await cluster.run(Promise.allSettled([cache.increment('text'), cache.set('k', 1, { ttl: -1 })]))

  const { regions, errors } = clientMetrics(rows)
  expect(regions['default']).toMatchObject({
    calls: 7,
    nearHits: 1,
    nearMisses: 3,
    loads: { count: 2, sumMs: 40 },
    failedLoads: 1,
    staleAnswers: 1,
    latency: { get: { count: 2, sumMs: 2 } },
  })
  expect(regions['rows']).toMatchObject({ calls: 1, loads: { count: 1 } })
  expect(errors).toEqual({ WRONG_TYPE: 1, INVALID_ARGUMENT: 1 })
})

it('client metrics count a cluster timeout as an error, even if getOrSet recovers by running the loader', async () => {
  const cache = await openObserved(cluster)
  for (const { nodeId } of cluster.nodes) cluster.network.cut('app', nodeId)
  expect(await cluster.run(cache.getOrSet('outage', () => 1))).toBe(1)
  cluster.network.healAll()
  expect(clientMetrics(cache).errors).toEqual({ TIMEOUT: 1 })
})

it('client metrics count every call, and sample the latencies of alternating get() and has() calls evenly', async () => {
  const cache = await openObserved(cluster, { nearCache: true })
  await cluster.run(cache.get('k'))
  const ROUNDS = sized(30_000, 100_000)
  for (let round = 0; round < ROUNDS; round++) {
    void cache.get('k')
    void cache.has('k')
  }
  await cluster.time.advance(10)
  const { calls, latency } = clientMetrics(cache).regions['default'] ?? {}
  expect(calls).toBe(2 * ROUNDS + 1)
  for (const method of ['get', 'has']) expect((latency?.[method]?.count ?? 0) / ROUNDS).toBeCloseTo(1, 0)
})

it('prometheusText formats the client metrics for Prometheus, and escapes special characters in region names', async () => {
  const cache = await openObserved(cluster)
  await cluster.run(cache.get('k'))
  await cluster.run(Promise.allSettled([cache.region('a"b\\\n').get('k')]))
  expect(prometheusText(cache).split('\n')).toEqual(
    expect.arrayContaining([
      '# TYPE ringcache_client_call_duration_seconds histogram',
      'ringcache_client_call_duration_seconds_bucket{region="default",method="get",le="0.001"} 0',
      'ringcache_client_call_duration_seconds_bucket{region="default",method="get",le="0.0025"} 1',
      'ringcache_client_call_duration_seconds_bucket{region="default",method="get",le="+Inf"} 1',
      'ringcache_client_call_duration_seconds_sum{region="default",method="get"} 0.002',
      'ringcache_client_calls_total{region="a\\"b\\\\\\n"} 1',
      'ringcache_client_errors_total{code="UNKNOWN_REGION"} 1',
    ]),
  )
})
