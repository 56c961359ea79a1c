/** Tests that a client has the status `disconnected` exactly when none of its calls can succeed, whatever the cause. */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { openClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { TestClusterOptions } from '../../../src/testing/index.ts'
import { ClusterBench } from '../../support/clusters/cluster-bench.ts'
import { cutOff, LOST_MAJORITY, OUTAGES, refuseRelays, timed } from '../../support/workloads/outages.ts'

let bench: ClusterBench
afterEach(() => bench.cluster.close())

function eventsOf(cache: Cache): string[] {
  const events: string[] = []
  for (const event of ['connected', 'degraded', 'disconnected'] as const)
    cache.on(event, () => events.push(event))
  return events
}

async function start(options: TestClusterOptions = {}, timeout = 2000) {
  bench = await ClusterBench.start({ network: { slowShare: 0 }, ...options })
  const { cluster } = bench
  const cache = await cluster.connect({ timeout })
  await cluster.time.advance(100)
  return { cluster, cache, events: eventsOf(cache), keys: [0, 1, 2].map((at) => bench.keyOf(at)) }
}

describe.each(Object.entries(OUTAGES))('when %s', (_, outage) => {
  it.each(['idle', 'busy'])(
    'the %s client emits "disconnected" once, and reconnects by itself when the outage ends',
    async (kind) => {
      const { cluster, cache, events, keys } = await start()
      outage.begin(cluster)
      // Even the idle client must make one call. The simulated network has no pings, so only a call lets the client
      // notice that every node hangs.
      if (kind === 'idle' && outage === OUTAGES['all nodes hang']) void cache.get('k').catch(() => {})
      for (let ms = 0; ms < 20_000; ms += 500) {
        if (kind === 'busy') for (const key of keys) void cache.set(key, ms).catch(() => {})
        await cluster.time.advance(500)
        if (ms >= 7000) expect(cache.status).toBe('disconnected')
      }
      expect(events.filter((event) => event !== 'degraded')).toEqual(['disconnected'])
      for (const key of keys)
        for (const call of [() => cache.get(key), () => cache.set(key, 1), () => cache.mget(keys)]) {
          const { ms, result } = await timed(cluster, call)
          expect(result).toMatchObject({
            code: expect.stringMatching(/UNAVAILABLE|NOT_READY/),
            outcome: 'none',
          })
          expect(ms).toBeLessThan(10)
        }

      events.length = 0
      outage.end(cluster)
      await cluster.waitFor(() => cache.status !== 'disconnected', 6000)
      for (const key of keys) await cluster.run(cache.set(key, 'back', { timeout: '10s' }))
      await cluster.time.advance(10_000)
      expect(events).not.toContain('disconnected')
      expect(cache.status).toBe('connected')
    },
  )
})

describe('when the cluster has lost its majority', () => {
  const { begin, end } = LOST_MAJORITY

  it('the node that is left still answers reads that accept stale values', async () => {
    const { cluster, cache } = await start()
    const key = bench.keyOf(0)
    await cluster.run(cache.set(key, 'old'))
    begin(cluster)
    await cluster.waitFor(() => cache.status === 'disconnected')
    const [, stale] = await cluster.run(
      Promise.all([cache.set(key, 'new').catch(() => {}), cache.get(key, { allowStale: true })]),
    )
    expect(stale).toBe('old')
    const { result } = await timed(cluster, () => cache.get(bench.keyOf(1)))
    expect(result).toMatchObject({
      message: expect.stringMatching(/has lost contact.*a majority of the nodes/),
    })
  })

  it('a call with a long enough timeout waits until the majority is back', async () => {
    const { cluster, cache, keys } = await start()
    begin(cluster)
    await cluster.waitFor(() => cache.status === 'disconnected')
    const writes = Promise.all(keys.map((key) => cache.set(key, 1, { timeout: '30s' })))
    await cluster.time.advance(15_000)
    end(cluster)
    await cluster.run(writes)
  })

  it('a new client never reports the status connected, not even after it reopens its connection', async () => {
    const { cluster } = await start()
    begin(cluster)
    await cluster.time.advance(5000)
    const cache = await cluster.connect({}, 'late')
    const events = eventsOf(cache)
    expect(cache.status).toBe('connecting')
    await cluster.waitFor(() => cache.status === 'disconnected', 2500)
    cutOff(cluster, ['late'], ['node-1'])
    void cache.get(bench.keyOf(0)).catch(() => {})
    await cluster.time.advance(8000)
    cluster.network.healAll()
    await cluster.time.advance(8000)
    expect(events).toEqual(['disconnected'])
  })

  it('a client in the same process as the remaining node also reports the status disconnected', async () => {
    const { cluster } = await start()
    const { host, core, address } = bench.node(0)
    if (core === undefined) throw new Error('node 0 does not run')
    const dialer = cluster.network.dialer(host)
    const ports = { clock: host, scheduler: host, random: new SeededRandom(1), dialer, localNode: core.local }
    const cache = await cluster.run(openClient(ports, resolveSettings({ nodes: [address] })))
    const key = bench.keyOf(0)
    await cluster.run(cache.set(key, 1))
    begin(cluster)
    await cluster.waitFor(() => cache.status === 'disconnected', 7000)
    expect(await timed(cluster, () => cache.get(key))).toMatchObject({ result: { code: 'UNAVAILABLE' } })
    expect(await cluster.run(cache.get(key, { allowStale: true }))).toBe(1)
    end(cluster)
    await cluster.waitFor(() => cache.status === 'connected')
  })
})

describe('while the cluster has a majority', () => {
  it('a client has the status disconnected if every partition is waiting for manual recovery', async () => {
    const { cluster, cache, keys } = await start({ node: { onMajorityLoss: 'block' } })
    for (const node of cluster.nodes) cluster.killNode(node)
    for (const node of cluster.nodes) cluster.startNode(node)
    await cluster.time.advance(20_000)
    expect(cache.status).toBe('disconnected')
    for (const key of keys) expect((await timed(cluster, () => cache.get(key))).ms).toBeLessThan(10)
  })

  it('a client that reaches no primary, not even through a relay, is disconnected, but can still read from a reachable follower', async () => {
    bench = await ClusterBench.start({ node: { partitionCount: 1 } })
    const { cluster } = bench
    const cache = await cluster.connect()
    await cluster.run(cache.set('k', 1, { durability: 'all' }))
    refuseRelays(cluster)
    cutOff(cluster, ['app'], [bench.node(bench.primaryOf(0)).nodeId])
    void cache.get('k').catch(() => {})
    await cluster.waitFor(() => cache.status === 'disconnected', 15_000)
    expect(await timed(cluster, () => cache.get('k'))).toMatchObject({
      ms: 0,
      result: { code: 'UNAVAILABLE' },
    })
    expect(await cluster.run(cache.get('k', { read: 'replica' }))).toBe(1)
    cluster.network.healAll()
    await cluster.waitFor(() => cache.status === 'connected')
  })

  it("a client that can reach only one node, which does not relay, keeps using that node's partitions", async () => {
    const { cluster, cache, events, keys } = await start()
    refuseRelays(cluster)
    cutOff(cluster, ['app'], ['node-2', 'node-3'])
    for (let i = 0; i < 10; i++) {
      const ends = await cluster.run(Promise.allSettled(keys.map((key) => cache.set(key, i))))
      expect(ends.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'rejected'])
      await cluster.time.advance(2000)
    }
    expect(events).toEqual(['degraded'])
  })

  it('a client has the status degraded if it reaches both sides of a network partition', async () => {
    const { cluster, cache, events, keys } = await start()
    cutOff(cluster, ['node-1'], ['node-2', 'node-3'])
    await cluster.time.advance(20_000)
    for (const key of keys) await cluster.run(cache.set(key, 1))
    expect(events).toEqual(['degraded'])
  })

  it.each([1, 8])('failovers and a rolling restart disconnect no client: %i partitions', async (count) => {
    bench = await ClusterBench.start({ node: { partitionCount: count } })
    const { cluster } = bench
    const cache = await cluster.connect({ timeout: 200 })
    const events = eventsOf(cache)
    const work = async (forMs: number): Promise<void> => {
      for (let ms = 0; ms < forMs; ms += 100) {
        void cache.set(`k${ms % 700}`, ms).catch(() => {})
        await cluster.time.advance(100)
      }
    }
    const primary = () => bench.node(bench.primaryOf(0))
    const hung = primary()
    hung.host.pause()
    await work(4000)
    hung.host.resume()
    await work(4000)
    const killed = primary()
    cluster.killNode(killed, { what: 'power' })
    await work(6000)
    cluster.startNode(killed)
    await work(4000)
    for (const node of cluster.nodes) {
      await Promise.all([cluster.stopNode(node), work(3000)])
      cluster.startNode(node)
      await work(3000)
    }
    expect(events).not.toContain('disconnected')
    expect(cache.status).toBe('connected')
  })
})
