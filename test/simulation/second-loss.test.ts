/** A partition that has started over loses all its copies again. Which snapshots may it continue from? */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { NodeOptions } from '../../src/control/node-options.ts'
import { createTestCluster, type TestNode } from '../../src/testing/test-cluster.ts'
import { adminOf } from '../support/snapshots/full-nodes.ts'
import { unhealed } from './harness/healing.ts'

const KEYS = Array.from({ length: 60 }, (_, i) => `k${i}`)
const all = (value: number | undefined) => KEYS.map(() => value)
const snapshots = { intervalMs: 3000, onStop: false, keepFulls: 2, bytesPerSecond: 0 }

/** Three nodes whose snapshots have the value 1 for each key. After the first crash they write no more snapshots. */
async function saved(options: Partial<NodeOptions>) {
  const settings = { partitionCount: 12, snapshots, ...options }
  const cluster = await createTestCluster({ nodes: 3, node: settings, eachNode: () => settings })
  onTestFinished(() => cluster.close())
  const nodes = cluster.nodes as readonly [TestNode, TestNode, TestNode]
  const cache = await cluster.connect({ timeout: 30_000 })
  const save = async (value: number, savers: readonly TestNode[]): Promise<void> => {
    for (const node of nodes) Object.assign(node.snapshotDisk ?? {}, { full: !savers.includes(node) })
    await cluster.run(cache.mset(KEYS.map((key) => [key, value] as const)))
    await cluster.time.advance(2 * snapshots.intervalMs)
    for (const node of nodes) Object.assign(node.snapshotDisk ?? {}, { full: false })
  }
  /** Kills all nodes, and starts these. */
  const crash = async (returning: readonly TestNode[]): Promise<void> => {
    for (const node of nodes) if (node.core !== undefined) cluster.killNode(node)
    settings.snapshots = { ...snapshots, intervalMs: 86_400_000 }
    for (const node of returning) cluster.startNode(node)
    if (options.onMajorityLoss === 'block') {
      await cluster.time.advance(10_000)
      await cluster.run(adminOf(cluster).recover())
    }
    if (returning.length < nodes.length) await cluster.time.advance(15_000)
    else await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
  }
  await save(1, nodes)
  return { cluster, cache, nodes, save, crash, read: () => cluster.run(cache.mget(KEYS)) }
}

describe('after a second loss of all copies', () => {
  it.each(['serve', 'block'] as const)(
    'no deleted entry returns from a snapshot that the first start-over went without (%s)',
    async (onMajorityLoss) => {
      const { cluster, cache, nodes, crash, read } = await saved({ replicationFactor: 1, onMajorityLoss })
      await crash(nodes.slice(1))
      const values = await read()
      expect(new Set(values)).toEqual(new Set([1, undefined]))
      const lost = KEYS.filter((_, i) => values[i] === undefined)
      await cluster.run(Promise.all(lost.map((key) => cache.delete(key))))
      await crash(nodes)
      expect(await read()).toEqual(values)
    },
  )

  it('the snapshot of the first start-over wins over a newer one that came too late for it', async () => {
    const { nodes, save, crash, read } = await saved({ replicationFactor: 3 })
    await save(2, [nodes[0]])
    await crash(nodes.slice(1))
    expect(await read()).toEqual(all(1))
    await crash(nodes)
    expect(await read()).toEqual(all(1))
  })

  it('a node whose newest snapshot came too late offers the one before it', async () => {
    const { nodes, save, crash, read } = await saved({ replicationFactor: 2 })
    await save(2, [nodes[0]])
    await crash(nodes.slice(1))
    await crash(nodes)
    // Some partitions now have snapshots only on the first node and on the absent one.
    await crash(nodes.slice(0, 2))
    expect(await read()).toEqual(all(1))
  })

  it.each([8, 9])('the same snapshots serve again and again (feature level %i)', async (max) => {
    const { nodes, crash, read } = await saved({ replicationFactor: 1, featureLevels: { min: 1, max } })
    for (let i = 0; i < 5; i++) {
      await crash(nodes)
      expect(await read()).toEqual(all(1))
    }
  })

  it('an older snapshot stands in for that of the first start-over', async () => {
    const { nodes, save, crash, read } = await saved({ replicationFactor: 3 })
    await save(2, [nodes[0]])
    await crash(nodes)
    expect(await read()).toEqual(all(2))
    await crash(nodes.slice(1))
    expect(await read()).toEqual(all(1))
  })
})
