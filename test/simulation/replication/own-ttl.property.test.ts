/**
 * Tests that `touch`, `getAndTouch` and `restartTtl` restart the entry's own time to live. Generated calls run against
 * a model that only remembers the duration that each key was last given. Between them, time passes, nodes fail and the
 * cluster restarts from its snapshots.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { KEEP_EXPIRY, OWN_TTL } from '../../../src/client/operations/set.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'
import { unhealed } from '../harness/healing.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS
const NEVER = Number.POSITIVE_INFINITY
const REGION_TTL_MS = 7 * HOUR_MS
/** The most time that can pass between a restart of the time to live and the call that reads it. */
const ROUND_TRIPS_MS = 500
const KEYS = ['a', 'b', 'c', 'd']

/** The entry's own time to live, which is `NEVER` if it has none. */
interface Modelled {
  readonly ttlMs: number
  readonly isCounter: boolean
}

interface Context {
  readonly cluster: TestCluster
  readonly cache: Cache<number>
  readonly key: string
  /** The time to live that the call may name. */
  readonly ttlMs: number
  readonly ttl: number | 'never'
  readonly regionTtlMs: number
  readonly entry: Modelled | undefined
}

/** Makes a call, and returns what the model holds for its key afterwards. */
type Call = (context: Context) => Promise<Modelled | undefined>

const value = (ttlMs: number): Modelled => ({ ttlMs, isCounter: false })
const given = ({ entry }: Context, ttlMs: number): Modelled | undefined => entry && { ...entry, ttlMs }
const restarted = (context: Context): Modelled | undefined =>
  context.entry?.ttlMs === NEVER ? given(context, context.regionTtlMs) : context.entry

/** Wraps a call on a counter. Other values are deleted first, and a new counter gets `newTtlMs`. */
function onCounter(newTtlMs: 'ttlMs' | 'regionTtlMs', call: Call): Call {
  return async (context) => {
    const entry = context.entry?.isCounter === true ? context.entry : undefined
    if (entry === undefined) await context.cache.delete(context.key)
    return (await call({ ...context, entry })) ?? { ttlMs: context[newTtlMs], isCounter: true }
  }
}

const CALLS: Readonly<Record<string, Call>> = {
  set: (c) => c.cache.set(c.key, 1, { ttl: c.ttl }).then(() => value(c.ttlMs)),
  setWithoutTtl: (c) => c.cache.set(c.key, 1).then(() => value(c.regionTtlMs)),
  setWithGrace: (c) => c.cache.set(c.key, 1, { ttl: c.ttl, grace: '10m' }).then(() => value(c.ttlMs)),
  async setKeepingExpiry({ cache, key, entry }) {
    await cache.set(key, 1, { ttl: 1, ...{ [KEEP_EXPIRY]: true } })
    return value(entry?.ttlMs ?? NEVER)
  },
  async setAsRestored({ cache, key, ttlMs }) {
    await cache.set(key, 1, { ttl: HOUR_MS, ...{ [OWN_TTL]: ttlMs === NEVER ? HOUR_MS : ttlMs } })
    return value(ttlMs === NEVER ? HOUR_MS : ttlMs)
  },
  async loadSlowly({ cluster, cache, key, ttl, ttlMs }) {
    await cache.delete(key)
    await cache.getOrSet(key, () => sleep(cluster.time, 2000).then(() => 1), { ttl, tags: ['tag'] })
    return value(ttlMs)
  },
  async update({ cache, key, entry, regionTtlMs }) {
    await cache.update(key, (count = 0) => count + 1)
    // Whether an update leaves a counter as a counter is not the subject here.
    return value(entry?.ttlMs ?? regionTtlMs)
  },
  updateWithTtl: (c) => c.cache.update(c.key, () => 1, { ttl: c.ttl }).then(() => value(c.ttlMs)),
  expire: (c) => c.cache.expire(c.key, c.ttl).then(() => given(c, c.ttlMs)),
  touch: (c) => c.cache.touch(c.key).then(() => restarted(c)),
  getAndTouch: (c) => c.cache.getAndTouch(c.key).then(() => restarted(c)),
  getAndTouchWithTtl: (c) => c.cache.getAndTouch(c.key, { ttl: c.ttl }).then(() => given(c, c.ttlMs)),
  async touchTwiceInGroup(c) {
    await c.cache.atomic().getAndTouch(c.key, { ttl: c.ttl }).getAndTouch(c.key).execute()
    return restarted({ ...c, entry: given(c, c.ttlMs) })
  },
  increment: onCounter('ttlMs', (c) => c.cache.increment(c.key, 1, { ttl: c.ttl }).then(() => c.entry)),
  countAndRestart: onCounter('regionTtlMs', (c) =>
    c.cache.count(c.key, 1, { restartTtl: true }).then(() => restarted(c)),
  ),
  countAndRestartWithTtl: onCounter('ttlMs', (c) =>
    c.cache.count(c.key, 1, { restartTtl: true, ttl: c.ttl }).then(() => given(c, c.ttlMs)),
  ),
  restartWithoutCounting: onCounter('regionTtlMs', (c) =>
    c.cache.count(c.key, 0, { restartTtl: true }).then(() => restarted(c)),
  ),
}

const FAULTS: Readonly<
  Record<string, (cluster: TestCluster, node: TestNode, cache: Cache) => Promise<void>>
> = {
  async replaceNode(cluster, node) {
    cluster.killNode(node)
    await cluster.time.advance(2000)
    cluster.startNode(node, { disk: 'empty' })
  },
  async restartFromSnapshots(cluster, _, cache) {
    const sinceMs = cluster.time.wallMs()
    // A node makes a snapshot only after a change.
    await cluster.run(cache.set('change', 1))
    await cluster.waitFor(
      () => cluster.nodes.every(({ core }) => (core?.status().snapshots?.lastMs ?? 0) > sinceMs),
      20_000,
    )
    for (const node of cluster.nodes) cluster.killNode(node)
    for (const node of cluster.nodes) cluster.startNode(node)
  },
}

const call = fc.record({
  name: fc.constantFrom(...Object.keys(CALLS)),
  key: fc.constantFrom(...KEYS),
  ttlMs: fc.constantFrom(HOUR_MS, 3 * HOUR_MS + 1, 100 * 24 * HOUR_MS, NEVER),
})
const round = fc.record({
  calls: fc.array(call, { minLength: 8, maxLength: 20 }),
  fault: fc.constantFrom(...Object.keys(FAULTS)),
  node: fc.nat({ max: 2 }),
})
const scenario = fc.record({
  seed: fc.nat(),
  regionTtlMs: fc.constantFrom(REGION_TTL_MS, NEVER),
  rounds: fc.array(round, { minLength: 2, maxLength: 3 }),
})

/** Touches the key, and asserts that it then has `ttlMs` left. */
async function expectRestart(
  cluster: TestCluster,
  cache: Cache<number>,
  key: string,
  ttlMs: number,
): Promise<void> {
  await cluster.run(cache.touch(key))
  const leftMs = await cluster.run(cache.ttl(key))
  expect(leftMs, key).toBeLessThanOrEqual(ttlMs)
  expect(leftMs, key).toBeGreaterThanOrEqual(ttlMs - ROUND_TRIPS_MS)
}

describe('a restart of the time to live', () => {
  it('gives an entry the duration that it was last given, after any calls, failovers and restarts', async () => {
    const property = fc.property(scenario, async ({ seed, regionTtlMs, rounds }) => {
      const cluster = await createTestCluster({
        seed,
        network: { slowShare: 0 },
        regions: [
          { name: 'default', keepAfterLoss: true, ...(regionTtlMs === NEVER ? {} : { ttl: regionTtlMs }) },
        ],
        node: { snapshots: { intervalMs: 3000, onStop: true, keepFulls: 2, bytesPerSecond: 0 } },
      })
      try {
        const cache = (await cluster.connect({ timeout: '30s' })) as Cache<number>
        const model = new Map<string, Modelled | undefined>()
        const perform = async (name: string, key: string, ttlMs: number): Promise<void> => {
          const ttl = ttlMs === NEVER ? 'never' : ttlMs
          const context = { cluster, cache, key, ttl, ttlMs, regionTtlMs, entry: model.get(key) } as const
          model.set(key, await cluster.run((CALLS[name] as Call)(context)))
        }
        for (const { calls, fault, node } of rounds) {
          for (const { name, key, ttlMs } of calls) {
            await perform(name, key, ttlMs)
            await cluster.time.advance(2 * ROUND_TRIPS_MS)
          }
          await FAULTS[fault]?.(cluster, cluster.nodes[node] as TestNode, cache as Cache)
          await cluster.waitFor(() => unhealed(cluster).length === 0, 120_000)
          for (const key of KEYS) {
            await perform('touch', key, NEVER)
            const entry = model.get(key)
            if (entry !== undefined) await expectRestart(cluster, cache, key, entry.ttlMs)
          }
        }
      } finally {
        cluster.close()
      }
    })
    await fc.assert(property, { numRuns: sized(8, 150), endOnFailure: true })
  })

  it("uses the region's duration until all nodes record that of an entry, also for entries touched before", async () => {
    let max = 11
    const cluster = await createTestCluster({
      regions: [{ name: 'default', ttl: REGION_TTL_MS }],
      network: { slowShare: 0 },
      eachNode: (nodeId) => (nodeId === 'node-3' ? { featureLevels: { min: 1, max } } : {}),
    })
    try {
      const cache = (await cluster.connect({ timeout: '30s' })) as Cache<number>
      for (const key of ['touched', 'untouched']) await cluster.run(cache.set(key, 1, { ttl: HOUR_MS }))
      await cluster.time.advance(5000)
      await expectRestart(cluster, cache, 'touched', REGION_TTL_MS)
      const engines = cluster.nodes.flatMap(({ core }) => core?.dataPlane?.engine ?? [])
      expect(engines.map(({ recordsTtls }) => recordsTtls)).toEqual([false, false, false])

      max = 12
      const last = cluster.nodes[2] as TestNode
      await cluster.run(cluster.stopNode(last))
      cluster.startNode(last)
      await cluster.waitFor(
        () => cluster.nodes.every(({ core }) => core?.control.topology?.featureLevel === 12),
        60_000,
      )
      await expectRestart(cluster, cache, 'touched', REGION_TTL_MS)
      await expectRestart(cluster, cache, 'untouched', HOUR_MS)
    } finally {
      cluster.close()
    }
  })

  it('needs no memory for entries that are only set, loaded without tags, updated or incremented', async () => {
    const cluster = await createTestCluster({ nodes: 1 })
    try {
      const cache = (await cluster.connect()) as Cache<number>
      const columnBytes = (): number | undefined =>
        cluster.nodes[0]?.core?.dataPlane?.engine.stats.columnBytes
      await cluster.run(cache.set('set', 1, { ttl: HOUR_MS }))
      const before = columnBytes() as number
      await cluster.run(cache.increment('counter', 1, { ttl: HOUR_MS }))
      await cluster.run(
        cache.getOrSet('loaded', () => sleep(cluster.time, 2000).then(() => 1), { ttl: HOUR_MS }),
      )
      await cluster.run(cache.increment('counter'))
      await cluster.run(cache.update('set', () => 2))
      expect(columnBytes()).toBe(before)
      await cluster.run(cache.touch('set'))
      expect(columnBytes()).toBeGreaterThan(before)
    } finally {
      cluster.close()
    }
  })
})
