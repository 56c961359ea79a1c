/**
 * Tests which snapshots a partition may be restored from if it loses all its replicas, recovers, and then loses them
 * all again. The region has `keepAfterLoss`, so that its entries show which snapshot was chosen.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { NodeOptions } from '../../../src/control/node-options.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { adminOf } from '../../support/snapshots/full-nodes.ts'
import { unhealed } from '../harness/healing.ts'

const KEYS = Array.from({ length: 60 }, (_, i) => `k${i}`)
const all = (value: number | undefined) => KEYS.map(() => value)
const snapshots = { intervalMs: 3000, onStop: false, keepFulls: 2, bytesPerSecond: 0 }

/**
 * Starts three nodes whose snapshots have the value 1 for each key. After the first crash they write no more snapshots.
 */
async function startWithSnapshots(options: Partial<NodeOptions>) {
  const settings = { partitionCount: 12, snapshots, ...options }
  const cluster = await createTestCluster({
    nodes: 3,
    regions: [{ keepAfterLoss: true }],
    node: settings,
    eachNode: () => settings,
  })
  onTestFinished(() => cluster.close())
  const nodes = cluster.nodes as readonly [TestNode, TestNode, TestNode]
  const cache = await cluster.connect({ timeout: 30_000 })
  const save = async (value: number, savers: readonly TestNode[]): Promise<void> => {
    for (const node of nodes) Object.assign(node.snapshotDisk ?? {}, { full: !savers.includes(node) })
    await cluster.run(cache.mset(KEYS.map((key) => [key, value] as const)))
    await cluster.time.advance(2 * snapshots.intervalMs)
    for (const node of nodes) Object.assign(node.snapshotDisk ?? {}, { full: false })
  }
  /** Kills all nodes, and restarts the nodes in `returning`. */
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

describe('when a partition loses all its replicas for the second time', () => {
  it.each(['serve', 'block'] as const)(
    'no deleted entry reappears from a snapshot that was unavailable in the first recovery (%s)',
    async (onMajorityLoss) => {
      const { cluster, cache, nodes, crash, read } = await startWithSnapshots({
        replicationFactor: 1,
        onMajorityLoss,
      })
      await crash(nodes.slice(1))
      const values = await read()
      expect(new Set(values)).toEqual(new Set([1, undefined]))
      const lost = KEYS.filter((_, i) => values[i] === undefined)
      await cluster.run(Promise.all(lost.map((key) => cache.delete(key))))
      await crash(nodes)
      expect(await read()).toEqual(values)
    },
  )

  it('the cluster ignores a newer snapshot that was unavailable during the first recovery', async () => {
    const { nodes, save, crash, read } = await startWithSnapshots({ replicationFactor: 3 })
    await save(2, [nodes[0]])
    await crash(nodes.slice(1))
    expect(await read()).toEqual(all(1))
    await crash(nodes)
    expect(await read()).toEqual(all(1))
  })

  it('a node uses its older snapshot if the first recovery went ahead without its newest snapshot', async () => {
    const { nodes, save, crash, read } = await startWithSnapshots({ replicationFactor: 2 })
    await save(2, [nodes[0]])
    await crash(nodes.slice(1))
    await crash(nodes)
    // Restart without the third node, so that some partitions can be restored only from the first node's snapshots.
    await crash(nodes.slice(0, 2))
    expect(await read()).toEqual(all(1))
  })

  it('the same snapshots are restored after every further crash', async () => {
    const { nodes, crash, read } = await startWithSnapshots({ replicationFactor: 1 })
    for (let i = 0; i < 5; i++) {
      await crash(nodes)
      expect(await read()).toEqual(all(1))
    }
  })

  it('an older snapshot is used if the snapshot of the first recovery is unavailable', async () => {
    const { nodes, save, crash, read } = await startWithSnapshots({ replicationFactor: 3 })
    await save(2, [nodes[0]])
    await crash(nodes)
    expect(await read()).toEqual(all(2))
    await crash(nodes.slice(1))
    expect(await read()).toEqual(all(1))
  })
})
