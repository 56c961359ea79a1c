/** Tests that long work neither delays small calls nor starves. Work costs virtual time here. */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { CAN_WAIT } from '../../../src/kernel/timing/work-scheduler.ts'
import { RESTORE_CLIENT } from '../../../src/server/request-runner.ts'
import type { TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { SimulatedCpu } from '../../support/clusters/simulated-cpu.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

const KEYS = keysOf(3000)
const ENTRY_MS = 0.02

async function start(options: TestClusterOptions = {}, entryMs = ENTRY_MS) {
  const network = { slowShare: 0, latencyMinMs: 0.05, latencyMaxMs: 0.05 }
  const cluster = await ScriptedCluster.start({
    network,
    ...options,
    node: { partitionCount: 3, ...options.node },
  })
  await cluster.fill(KEYS, 1)
  // The checks after each event read all entries, which would cost time as well.
  cluster.time.afterEvent = undefined
  for (const node of cluster.nodes) {
    const cpu = new SimulatedCpu(node.host, cluster.time)
    const { engine } = cluster.plane(node)
    cpu.charge(engine, 'put', entryMs)
    cpu.charge(engine, 'remove', entryMs / 2)
    cpu.charge(engine, 'copyKey', ENTRY_MS)
  }
  return cluster
}

const WORK: Record<string, (cache: Cache) => Promise<unknown>> = {
  'a batch': (cache) => cache.mset(KEYS.map((key) => [key, 2] as const)),
  'a scan': (cache) => cache.keys('*'),
}

it.for(Object.entries(WORK))("another client's reads get in between the steps of %s", async ([, work]) => {
  const cluster = await start()
  const reader = await cluster.connect({}, 'reader')
  await cluster.run(reader.mget(KEYS.slice(0, 12)))
  let isDone = false
  let longestMs = 0
  const done = work(cluster.cache).finally(() => (isDone = true))
  for (let i = 0; !isDone; i++) {
    const startMs = cluster.time.monotonicMs()
    await cluster.run(reader.get(`absent:${i}`))
    longestMs = Math.max(longestMs, cluster.time.monotonicMs() - startMs)
  }
  await done
  // Each node has the work for a third of the entries as a primary.
  expect(longestMs).toBeLessThan((KEYS.length / 3) * ENTRY_MS * 0.6)
})

it("expiry keeps to its share of a node's time beside many calls, including what the node repeats as a follower", async () => {
  const cluster = await start({}, 0.2)
  const { engine } = cluster.plane(cluster.node(0))
  await cluster.run(Promise.all(KEYS.map((key) => cluster.cache.expire(key, 5000))))
  let firstRemovalMs: number | undefined
  for (let i = 0; engine.stats.entries > 0; i++) {
    await cluster.run(cluster.cache.mget(keysOf(12, `absent:${i}`)))
    await cluster.time.advance(2)
    if (engine.stats.entries < KEYS.length) firstRemovalMs ??= cluster.time.monotonicMs()
  }
  const tookMs = cluster.time.monotonicMs() - (firstRemovalMs ?? Number.NaN)
  expect((KEYS.length * 0.1) / tookMs).toBeLessThan(CAN_WAIT * 1.2)
})

it.for([
  ['an application', 'shop', true],
  ['a restore', RESTORE_CLIENT, false],
] as const)(
  'long work makes way for the batches of %s only if they are calls',
  async ([, name, isShared]) => {
    const cluster = await start({ nodes: 1 })
    const cache = await cluster.connect({ name }, 'other')
    await cluster.time.advance(1000)
    await cluster.run(cache.mget(KEYS.slice(0, 400)))
    await cluster.time.advance(50)
    expect(cluster.node(0).core?.ports.work.isShared).toBe(isShared)
  },
)

describe('a node that writers saturate', () => {
  /** Slow nodes are saturated by few writes, which keeps these tests short. */
  const SLOW_ENTRY_MS = 0.5

  /** Writes new entries with a short life as fast as the nodes take them. */
  async function saturate(cluster: ScriptedCluster): Promise<{ written: number }> {
    const progress = { written: 0 }
    const write = async (cache: Cache): Promise<void> => {
      for (;;)
        await cache.mset(
          Array.from({ length: 100 }, () => [`short:${progress.written++}`, 1] as const),
          { ttl: 50 },
        )
    }
    for (const name of keysOf(4, 'writer'))
      write(await cluster.connect({ timeout: '30s' }, name)).catch(() => {})
    return progress
  }

  it('removes expired entries as fast as they come', async () => {
    const cluster = await start({ nodes: 1 }, SLOW_ENTRY_MS)
    const { engine } = cluster.plane(cluster.node(0))
    await saturate(cluster)
    await cluster.time.advance(12_000)
    const entries = engine.stats.entries
    await cluster.time.advance(3000)
    expect(engine.stats.entries).toBeLessThan(entries + 500)
  })

  it('completes a snapshot', async () => {
    const snapshots = { intervalMs: 1000, onStop: false, keepFulls: 1, bytesPerSecond: 0 }
    const cluster = await start({ nodes: 1, node: { snapshots } }, SLOW_ENTRY_MS)
    await saturate(cluster)
    const entries = (): number => cluster.node(0).core?.snapshots?.status.entries ?? 0
    await cluster.waitFor(() => entries() > KEYS.length, 20_000)
    expect(cluster.node(0).core?.snapshots?.status.failure).toBeUndefined()
  })

  it('copies its partitions to a node that has lost them', async () => {
    const cluster = await start({}, SLOW_ENTRY_MS)
    const progress = await saturate(cluster)
    const partitions = () => cluster.node(0).core?.control.topology?.partitions ?? []
    cluster.killNode(cluster.node(2))
    cluster.startNode(cluster.node(2))
    await cluster.waitFor(() => partitions().some(({ inSync }) => inSync.length < 3), 20_000)
    await cluster.waitFor(() => partitions().every(({ inSync }) => inSync.length === 3), 20_000)
    expect(progress.written).toBeGreaterThan(400)
  })
})
