/** Tests that tag invalidations survive a restart of all nodes, because they are saved in snapshots. */

import { afterEach, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { openLazyClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const KEYS = Array.from({ length: 200 }, (_, i) => `k${i}`)

async function open(seed: number): Promise<Cache> {
  const snapshots = { intervalMs: 3000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
  cluster = await createTestCluster({
    nodes: 3,
    seed,
    regions: [{ keepAfterLoss: true }],
    node: { snapshots },
  })
  return cluster.connect({ timeout: 5000 })
}

/** Waits until every node has started and finished a new snapshot. */
async function snapshots(): Promise<void> {
  const sinceMs = cluster.time.wallMs()
  await cluster.time.advance(3100)
  await cluster.waitFor(
    () => cluster.nodes.every(({ core }) => (core?.status().snapshots?.lastMs ?? 0) > sinceMs),
    20_000,
  )
  await cluster.time.advance(3100)
}

/** Kills all nodes and restarts them from their snapshots. */
async function restart(): Promise<void> {
  for (const node of cluster.nodes) cluster.killNode(node)
  for (const node of cluster.nodes) cluster.startNode(node)
  await cluster.waitFor(() => cluster.nodes.every(({ core }) => core?.status().state === 'serving'), 60_000)
}

it('invalidated entries stay invalidated when every node restarts from its snapshot', async () => {
  const cache = await open(11)
  for (const key of KEYS) await cluster.run(cache.set(key, 'old', { tags: key === 'k7' ? 'kept' : 't' }))
  await snapshots()
  await cluster.run(cache.invalidateTags('t'))
  await snapshots()
  await restart()
  const values = await cluster.run(cache.mget(KEYS))
  expect(values.filter((value) => value !== undefined)).toEqual(['old'])
  expect(await cluster.run(cache.get('k7'))).toBe('old')
})

it('a restart preserves the invalidation of a tag that is passed to reads but stored on no entry', async () => {
  const cache = await open(12)
  for (const key of KEYS) await cluster.run(cache.set(key, 'old'))
  await snapshots()
  // No entry has this tag, so the invalidation changes no entry.
  await cluster.run(cache.invalidateTags('page'))
  await snapshots()
  await restart()
  expect(new Set(await cluster.run(cache.mget(KEYS)))).toEqual(new Set(['old']))
  const values = await cluster.run(cache.mget(KEYS, { tags: 'page' }))
  expect(new Set(values)).toEqual(new Set([undefined]))
  await cluster.run(cache.set('k1', 'new'))
  expect(await cluster.run(cache.get('k1', { tags: 'page' }))).toBe('new')
})

it('a tag invalidation hides restored entries even if the wall clocks were set back before the restart', async () => {
  const cache = await open(13)
  for (const key of KEYS) await cluster.run(cache.set(key, 'old'))
  await snapshots()
  for (const node of cluster.nodes) node.host.jumpWallClock(-3_600_000)
  await restart()
  expect(await cluster.run(cache.get('k1'))).toBe('old')
  await cluster.run(cache.invalidateTags('page'))
  expect(await cluster.run(cache.get('k1', { tags: 'page' }))).toBeUndefined()
})

it('invalidateTags works on a client that is still connecting', async () => {
  const cache = await open(14)
  await cluster.run(cache.set('k', 'old', { tags: 't' }))
  const host = cluster.clientHost('lazy')
  const ports = { clock: host, scheduler: host, random: cluster.random, dialer: cluster.network.dialer(host) }
  const lazy = openLazyClient(ports, resolveSettings({ nodes: cluster.nodes.map(({ address }) => address) }))
  await cluster.run(lazy.invalidateTags('t'))
  expect(await cluster.run(cache.get('k'))).toBeUndefined()
})

it('a client with high latency to its nodes invalidates a tag in 1,024 partitions within a second', async () => {
  cluster = await createTestCluster({ node: { partitionCount: 1024 }, network: { slowShare: 0 } })
  const cache = await cluster.connect()
  await cluster.run(
    cache.mset(
      KEYS.map((key) => [key, 'old'] as const),
      { tags: 't' },
    ),
  )
  for (const { nodeId } of cluster.nodes) cluster.network.delay('app', nodeId, 30)
  await cluster.run(cache.invalidateTags('t'), 1000)
  expect(await cluster.run(cache.mget(KEYS))).toEqual(KEYS.map(() => undefined))
})
