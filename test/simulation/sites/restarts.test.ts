/** Tests a site whose nodes all stop and restart from their snapshots. */

import { describe, expect, test } from 'vitest'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { type LinkedOptions, type LinkedSite, linkedSites } from '../../support/sites/linked-sites.ts'
import { unhealed } from '../harness/healing.ts'

const KEYS = Array.from({ length: 48 }, (_, i) => `k${i}`)
const all = <T>(value: T): T[] => KEYS.map(() => value)
const snapshots = { intervalMs: 600_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }

async function filled(nodes: number, options: LinkedOptions = {}) {
  const node = { snapshots, rebalance: { joinSettleMs: 100 } }
  const linked = await linkedSites(['eu', 'us'], { ...options, cluster: { nodes, node, ...options.cluster } })
  await linked.run(linked.eu.cache.mset(KEYS.map((key) => [key, 'old'] as const)))
  await linked.settle()
  return linked
}

function stop(cluster: TestCluster): Promise<unknown> {
  return cluster.run(Promise.all(cluster.nodes.map((node) => cluster.stopNode(node))))
}

async function start(cluster: TestCluster): Promise<void> {
  for (const node of cluster.nodes) cluster.startNode(node)
  await cluster.waitFor(() => cluster.isServing(), 30_000)
  await cluster.time.advance(3000)
}

/** Returns the distinct reasons for which the site's nodes have emptied partitions. */
function emptied({ cluster }: LinkedSite): string[] {
  const rows = cluster.nodes.flatMap(({ core }) => core?.dataPlane?.features.links.emptyings() ?? [])
  return [...new Set(rows.map(({ cause }) => cause))]
}

describe.each([1, 3])('a site of %i nodes', (nodes) => {
  test.each([
    ['an active site', ''],
    ['the source', 'eu'],
    ['a standby', 'us'],
  ])('restarts gracefully without either site losing an entry (role: %s)', async (_, source) => {
    const { eu, us, run, settle } = await filled(nodes, { sites: { source: source && 'eu' } })
    const { cluster } = source === 'us' ? us : eu
    await stop(cluster)
    await start(cluster)
    await run(eu.cache.set('after', 1))
    await settle()
    for (const site of [eu, us]) {
      expect(await run(site.cache.mget([...KEYS, 'after']))).toEqual([...all('old'), 1])
      expect(emptied(site)).toEqual([])
    }
  })

  test('catches up with the other site after a restart, even if the synchronizers start late', async () => {
    const { eu, us, run, settle } = await filled(nodes)
    await run(Promise.all([eu.sync.close(), us.sync.close()]))
    await run(eu.cache.mset(KEYS.slice(0, 16).map((key) => [key, 'of eu'] as const)))
    await run(eu.cache.delete('k47'))
    await stop(eu.cluster)
    await run(us.cache.mset(KEYS.slice(16, 32).map((key) => [key, 'of us'] as const)))
    await run(us.cache.delete('k46'))
    await start(eu.cluster)
    await eu.cluster.time.advance(10_000)
    for (const site of [eu, us]) await site.start()
    await settle()
    await eu.cluster.waitFor(() => unhealed(eu.cluster).length === 0, 20_000)
    await settle()
    const wanted = KEYS.map((_, i) => (i < 16 ? 'of eu' : i < 32 ? 'of us' : i < 46 ? 'old' : undefined))
    for (const site of [eu, us]) expect(await run(site.cache.mget(KEYS))).toEqual(wanted)
  })

  test('is emptied after a crash instead of serving the snapshot of an earlier graceful stop', async () => {
    const { eu, us, run, settle } = await filled(nodes)
    await stop(eu.cluster)
    await start(eu.cluster)
    await run(eu.sync.close())
    await run(Promise.all(KEYS.map((key) => eu.cache.delete(key))))
    for (const node of eu.cluster.nodes) eu.cluster.killNode(node)
    await start(eu.cluster)
    expect(await run(eu.cache.mget(KEYS))).toEqual(all(undefined))
    await eu.start()
    await settle()
    expect(await run(us.cache.mget(KEYS))).toEqual(all(undefined))
    expect(emptied(eu)).toEqual(['restart'])
    expect(emptied(us)).not.toEqual([])
  })
})

test('no existing entry is lost if the last node stops while its writes cannot reach a quorum', async () => {
  const { eu, us, run, settle } = await filled(3)
  const { cluster } = eu
  const [first, second, last] = cluster.nodes as [TestNode, TestNode, TestNode]
  await run(cluster.stopNode(first))
  await cluster.time.advance(500)
  await run(cluster.stopNode(second))
  const cache = await cluster.connect({ nodes: [last.address], timeout: 5000 }, 'late')
  const writes = Promise.allSettled(KEYS.map((key) => cache.set(`late ${key}`, 1)))
  await cluster.time.advance(300)
  expect(last.core?.drain()).toBe(false)
  await run(cluster.stopNode(last))
  await run(writes)
  await start(cluster)
  await settle()
  for (const site of [eu, us]) {
    expect(await run(site.cache.mget(KEYS))).toEqual(all('old'))
    expect(emptied(site)).toEqual([])
  }
})

test("the cluster ignores a node's shutdown snapshot if the other nodes accepted later writes and crashed", async () => {
  const { eu, run } = await filled(3)
  const { cluster } = eu
  const [first, ...others] = cluster.nodes
  if (first === undefined) throw new Error('no nodes')
  await run(cluster.stopNode(first))
  await run(Promise.all(KEYS.map((key) => eu.cache.delete(key))))
  for (const node of others) cluster.killNode(node)
  await start(cluster)
  expect(await run(eu.cache.mget(KEYS))).toEqual(all(undefined))
  expect(emptied(eu)).toEqual(['restart'])
})

test('the cluster ignores shutdown snapshots if a newly joined replica accepted later writes and crashed', async () => {
  const { eu, run } = await filled(3)
  const { cluster } = eu
  const [late, ...stopping] = cluster.nodes
  if (late === undefined) throw new Error('no nodes')
  await run(eu.sync.close())
  await run(cluster.stopNode(late))
  await cluster.time.advance(2000)
  // Let these nodes save every partition and then keep running, as if their disks were slow.
  for (const { core } of stopping) {
    await run(Promise.resolve(core?.snapshots?.save()))
    core?.drain()
    await run(Promise.resolve(core?.snapshots?.saveRest()))
  }
  cluster.startNode(late)
  await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
  const cache = await cluster.connect({ nodes: [late.address], timeout: 500 }, 'late')
  const outcomes = await run(Promise.allSettled(KEYS.map((key) => cache.delete(key))))
  const deleted = KEYS.filter((_, i) => outcomes[i]?.status === 'fulfilled')
  expect(deleted).not.toEqual([])
  cluster.killNode(late)
  await cluster.time.advance(8000)
  for (const node of stopping) cluster.killNode(node)
  await start(cluster)
  expect(await run(eu.cache.mget(deleted))).toEqual(deleted.map(() => undefined))
  expect(emptied(eu)).toContain('restart')
})

test('outdated snapshot entries are discarded after a crash, even if a graceful stop interrupts the recovery', async () => {
  const { eu, run } = await filled(3)
  const { cluster } = eu
  await stop(cluster)
  await start(cluster)
  await run(eu.sync.close())
  await run(Promise.all(KEYS.map((key) => eu.cache.delete(key))))
  for (const node of cluster.nodes) cluster.killNode(node, { what: 'power' })
  const two = cluster.nodes.slice(1)
  for (const node of two) cluster.startNode(node)
  const isStartingOver = ({ core }: TestNode): boolean =>
    core?.dataPlane?.topology.partitions.some(
      (_, partition) => core.dataPlane?.replicator.replica(partition)?.state.kind === 'taking-over',
    ) === true
  await cluster.waitFor(() => two.some(isStartingOver), 60_000)
  await stop(cluster)
  await start(cluster)
  expect(await run(eu.cache.mget(KEYS))).toEqual(all(undefined))
})

test('the sending site reports how long the receiving site has been unreachable', async () => {
  const { eu, us, run, settle } = await filled(1, { sites: { source: 'eu' } })
  const waitedMs = () => eu.cluster.nodes[0]?.core?.dataPlane?.features.links.deliveries()[0]?.waitedMs
  expect(waitedMs()).toBeLessThan(1000)
  await stop(us.cluster)
  await us.cluster.time.advance(15_000)
  expect(waitedMs()).toBeGreaterThan(13_000)
  expect((await run(eu.sync.status())).outgoing[0]?.waitedMs).toBeGreaterThan(13_000)
  await start(us.cluster)
  await settle()
  expect(waitedMs()).toBeLessThan(1000)
})
