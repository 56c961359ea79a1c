/**
 * Tests that a new primary serves requests before it has built its indexes for expiry, eviction and tags. In these
 * tests, the background indexing runs only when the test calls `link`.
 */

import { describe, expect, it } from 'vitest'
import type { BootstrapRegion } from '../../../src/control/node-options.ts'
import { LINKED_PER_SLICE } from '../../../src/engine/index-builder.ts'
import { memoryStore, type TestClusterOptions, type TestNode } from '../../../src/testing/index.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { SimulatedCpu } from '../../support/clusters/simulated-cpu.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

const MIB = 2 ** 20
const KEYS = keysOf(LINKED_PER_SLICE + 500)

async function open(region: Partial<BootstrapRegion> = {}, options: TestClusterOptions = {}) {
  const cluster = await ScriptedCluster.start({
    regions: [region, { name: 'rows', write: 'behind' }],
    ...options,
    node: { partitionCount: 1, ...options.node },
  })
  const engineOf = (node: TestNode) => cluster.plane(node).engine
  const primary = () => engineOf(cluster.replicas()[0])
  /** Kills the primary, and waits until another node has taken over. */
  const takeOver = async (): Promise<void> => {
    const [former, ...followers] = cluster.replicas()
    for (const node of followers) engineOf(node).buildIndexes = () => false
    cluster.killNode(former)
    await cluster.waitFor(() => cluster.replicas()[0] !== former && primary().isPrimary(0))
  }
  const link = async (): Promise<void> => {
    while (Object.getPrototypeOf(primary()).buildIndexes.call(primary()));
    await cluster.time.advance(6000)
  }
  const present = async (keys = KEYS) =>
    (await cluster.read(keys)).filter((value) => value !== undefined).length
  return { cluster, cache: cluster.cache, primary, takeOver, link, present }
}

describe('before a new primary has built its indexes', () => {
  it('expired entries are hidden from reads until the primary can remove them', async () => {
    const { cluster, cache, primary, takeOver, link, present } = await open()
    await cluster.fill(KEYS, 'old', { ttl: '20s' })
    await takeOver()
    expect(primary().stats.scheduled).toBe(0)
    expect(await present()).toBe(KEYS.length)
    await cluster.run(
      Promise.all([
        cache.set('key:1', 'new', { ttl: '1h' }),
        cache.delete('key:2'),
        cache.expire('key:3', '1h'),
      ]),
    )
    await cluster.time.advance(20_000)
    expect(await cluster.read(KEYS.slice(0, 4))).toEqual([undefined, 'new', undefined, 'old'])
    expect(primary().entries(0)).toBe(KEYS.length - 1)
    await link()
    expect([primary().entries(0), primary().stats.scheduled]).toEqual([2, 2])
  })

  it('entries with an invalidated tag are hidden from reads until the primary can remove them', async () => {
    const { cluster, cache, primary, takeOver, link, present } = await open()
    await cluster.fill(KEYS, 'old', { tags: ['all'] })
    await cluster.fill(['one'], 'old', { tags: ['one'] })
    await takeOver()
    await cluster.run(cache.invalidateTags(['all', 'one', 'absent']))
    await cluster.fill(['later'], 'new', { tags: ['all'] })
    await cluster.time.advance(6000)
    expect(primary().tags.awaitIndex(0)).toBe(false)
    expect(
      primary()
        .tags.invalidations(0)
        ?.pending.map(({ tag }) => `${Buffer.from(tag)}`),
    ).toEqual(['all', 'one'])
    expect(await present([...KEYS, 'one', 'later'])).toBe(1)
    await link()
    expect([primary().regionEntries(0, 0), primary().tags.invalidations(0)?.pending]).toEqual([1, []])
    expect(await cluster.read(['later'])).toEqual(['new'])
  })

  it("the primary evicts old entries to stay within the region's entry limit", async () => {
    const { cluster, primary, takeOver, present } = await open({ maxEntries: KEYS.length })
    await cluster.fill(KEYS, 'old')
    await takeOver()
    const later = keysOf(100, 'later')
    await cluster.fill(later, 'new')
    expect([await present(later), await present()]).toEqual([100, KEYS.length - 100])
    expect([...primary().linkedEntries(0)].length).toBeLessThan(KEYS.length)
  })

  it('the primary evicts entries when its memory is full', async () => {
    const { cluster, primary, takeOver, present } = await open(
      {},
      { node: { memoryLimitBytes: 16 * MIB, backlogBytes: MIB } },
    )
    const write = async (keys: string[]) => {
      for (let at = 0; at < keys.length; at += 100)
        await cluster.fill(keys.slice(at, at + 100), Buffer.alloc(3000))
    }
    await write(keysOf(5000))
    expect(primary().regionStats(0).evicted).toBeGreaterThan(0)
    await takeOver()
    const later = keysOf(500, 'later')
    await write(later)
    expect(await present(later)).toBe(500)
    expect([...primary().linkedEntries(0)].length).toBeLessThan(primary().regionEntries(0, 0))
  })

  it('locks are still enforced, and pending write-behind writes can be flushed', async () => {
    const { cluster, cache, primary, takeOver } = await open()
    const store = memoryStore()
    const rows = cache.region('rows', { store, flushInterval: '1h' })
    await cluster.fill(KEYS, 'old')
    await cluster.run(Promise.all([cache.lock('lock', { ttl: '30s' }), rows.set('row', 1)]))
    await takeOver()
    const other = await cluster.connect({ timeout: '30s' }, 'other')
    expect(await cluster.run(other.tryLock('lock'))).toBeUndefined()
    await cluster.run(rows.flush())
    expect([store.rows.get('row'), primary().tags.awaitIndex(0)]).toEqual([1, false])
  })

  it('the partition survives another failover, and a handover to another node and back', async () => {
    const { cluster, cache, primary, takeOver, link, present } = await open({}, { nodes: 5 })
    const [doomed, kept] = [KEYS.slice(0, 1000), KEYS.slice(1000)]
    await cluster.fill(doomed, 'old', { tags: ['doomed'], ttl: '1h' })
    await cluster.fill(kept, 'old', { ttl: '1h' })
    await takeOver()
    await cluster.run(cache.invalidateTags('doomed'))
    await takeOver()
    expect([await present(doomed), await present(kept)]).toEqual([0, kept.length])
    await cluster.waitFor(() => cluster.replicas().length >= 2, 60_000)
    const [first, second] = cluster.replicas()
    await link()
    await cluster.move(second)
    await cluster.move(first)
    await cluster.fill(['later'], 'new', { ttl: '1h' })
    expect([await present(doomed), await present(kept)]).toEqual([0, kept.length])
    await link()
    expect([primary().stats.scheduled, [...primary().linkedEntries(0)].length]).toEqual([
      kept.length + 1,
      kept.length + 1,
    ])
  })
})

it('a primary limits the number of entries in flight to a new replica, even if the entries are tiny', async () => {
  const { cluster } = await open()
  await cluster.fill(keysOf(6000), 0)
  const [, , learner] = cluster.replicas()
  cluster.killNode(learner)
  cluster.startNode(learner)
  const range = await cluster.holdNext(FrameType.syncRange)
  cluster.network.hold(({ from, type }) => from === learner.nodeId && type === FrameType.syncState)
  range.release()
  await cluster.time.advance(200)
  expect(cluster.plane(learner).engine.entries(0)).toBeGreaterThan(1000)
  expect(cluster.plane(learner).engine.entries(0)).toBeLessThan(4000)
})

it('a new replica applies only a few batches of copied entries per event-loop turn', async () => {
  const { cluster } = await open()
  await cluster.fill(keysOf(2000), Buffer.alloc(200))
  const [, , learner] = cluster.replicas()
  cluster.killNode(learner)
  cluster.startNode(learner)
  const range = await cluster.holdNext(FrameType.syncRange)
  learner.host.nextTurn = () => {}
  new SimulatedCpu(learner.host, cluster.time).charge(cluster.plane(learner).engine, 'put', 0.01)
  range.release()
  await cluster.time.advance(200)
  expect(cluster.plane(learner).engine.entries(0)).toBeGreaterThan(0)
  expect(cluster.plane(learner).engine.entries(0)).toBeLessThan(600)
})
