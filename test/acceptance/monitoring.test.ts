import { type Cache, prometheusText } from 'ringcache'
import type { Admin } from 'ringcache/admin'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { atLeast } from '../support/runner/patience.ts'
import { entriesOf, numbered, RealCluster } from './clusters.ts'

const NODES = ['node1', 'node2', 'node3']
const cluster = new RealCluster(25620, 3).configure(`
replication: { partitions: 8, network: wan }
memory: { limit: 128mb }
regions:
  tiny: { maxEntries: 16 }
alerts:
  rules:
    memory: { threshold: 0.1, for: none }
    churn: { metric: evictionRate, region: tiny, threshold: 1, for: none }
`)
let cache: Cache
let admin: Admin

beforeAll(async () => {
  await cluster.start()
  cache = await cluster.connect({ compression: false })
  admin = await cluster.admin()
  // Wait until no partition is moving, because a read on a moving partition is retried and may be counted twice.
  await admin.checkSafe({ wait: true })
  await admin.rebalance({ wait: true })
  await cache.mset(entriesOf(numbered('book', 30)))
  await cache.mget(numbered('book', 40))
})
afterAll(() => cluster.close())

describe('after 30 hits and 10 misses', () => {
  it('a client reports the statistics of its region and its own metrics', async () => {
    // Poll until the entry count is stable. Each primary counts its own entries, and partitions may keep changing
    // primaries for a while after a node has stalled.
    await expect
      .poll(() => cache.stats())
      .toMatchObject({
        hits: expect.toSatisfy(atLeast(30)),
        misses: expect.toSatisfy(atLeast(10)),
        entries: 30,
        evictions: 0,
        bytes: expect.toSatisfy((bytes: number) => bytes > 30 * 'book:0'.length),
      })
    const { hits, misses, hitRate } = await cache.stats()
    expect(hitRate).toBeCloseTo(hits / (hits + misses))
    expect(prometheusText(cache)).toMatch(/^ringcache_client_\w+\{.*region="default".*\} [1-9]/m)
  })

  it('the admin client reports the hit rate, the latency and the distribution of keys', async () => {
    const hitPercent = expect.closeTo(100 * (await cache.stats()).hitRate, 1)
    await expect.poll(() => admin.getMetrics()).toMatchObject({ hitPercent, entries: 30, missing: [] })
    expect((await admin.getMetrics()).avgNetworkLatency).toBeGreaterThan(0)
    const spread = async () => {
      const { keyDistribution, nodeUtilization } = await admin.getDistribution()
      return {
        keys: Object.values(keyDistribution).reduce((sum, count) => sum + count),
        used: NODES.filter((node) => Number(keyDistribution[node]) > 0 && Number(nodeUtilization[node]) > 0),
      }
    }
    await expect.poll(spread, { interval: 200 }).toEqual({ keys: 30, used: NODES })
  })

  it('the Prometheus endpoint and the metrics command report the same counts as cache.stats()', async () => {
    const sum = (text: string, name: string) =>
      [...text.matchAll(new RegExp(`^${name}\\{.*\\} (\\d+)$`, 'gm'))].reduce(
        (all, [, n]) => all + Number(n),
        0,
      )
    const scraped = await (await fetch(`${cluster.url}/metrics`)).text()
    const { nodes, hits, misses } = await cache.stats()
    expect(sum(scraped, 'ringcache_region_hits_total')).toBe(nodes.find(({ node }) => node === 'node1')?.hits)
    const { stdout } = await cluster.command('metrics', 'show')
    expect([
      sum(stdout, 'ringcache_region_hits_total'),
      sum(stdout, 'ringcache_region_misses_total'),
    ]).toEqual([hits, misses])
  })
})

describe('the cluster', () => {
  it('reports that it is healthy through the admin client, /readyz and the status command', async () => {
    await expect.poll(async () => (await admin.getHealth()).status, { interval: 200 }).toBe('healthy')
    expect((await fetch(`${cluster.url}/readyz`)).status).toBe(200)
    const { code, stdout } = await cluster.command('status')
    expect(code).toBe(0)
    for (const address of cluster.addresses) expect(stdout).toContain(address)
  })

  it('reports the hot keys whose request rate exceeds a threshold', async () => {
    const hotKeys = async () => {
      await Promise.all(Array.from({ length: 500 }, () => cache.get('book:7')))
      return (await admin.getHotKeys({ threshold: 1000, timeWindow: '5m' })).map(({ key }) => key)
    }
    await expect.poll(hotKeys).toEqual(['book:7'])
  })

  it('raises the configured alerts for memory use and eviction rate, and reports them as events', async () => {
    const firing = async () =>
      (await admin.alerts.list())
        .filter(({ name, firing }) => firing && ['churn', 'memory'].includes(name))
        .map(({ name }) => name)
        .sort()
    expect(await firing()).toEqual([])
    await cache.mset(numbered('scan', 13).map((key) => [key, new Uint8Array(1024 * 1024)] as const))
    const firingUnderChurn = async () => {
      await cache.region('tiny').mset(entriesOf(numbered('page', 100)))
      return firing()
    }
    await expect.poll(firingUnderChurn, { interval: 250 }).toEqual(['churn', 'memory'])
    for await (const { events } of admin.followEvents({ kinds: ['alert'] }))
      if (events.some(({ message }) => message.includes('churn'))) break
    const { stdout } = await cluster.command('events', 'tail')
    expect(stdout).toContain('churn')
    expect(stdout).toMatch(/alert.* uses [1-9]\d % of memory\.limit/)
  })
})
