/**
 * Tests planned changes of the primary in a coherent region, where near caches may serve reads only while they hold a
 * lease. Calls wait for a lease to expire only if a near cache may still use that lease.
 */

import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

/** The longest that a write may take if it does not wait for a lease. A lease lasts much longer, one second. */
const PAUSE_MS_MAX = 250

/** Starts a cluster with one partition, and a reader that holds the key `k` in its near cache. */
async function open() {
  const cluster = await createTestCluster({
    nodes: 5,
    node: { partitionCount: 1 },
    // Some tests write after two of the three replicas have gone.
    regions: [{ coherent: true, minInSync: 1 }],
  })
  onTestFinished(() => cluster.close())
  const reader = await cluster.connect({ nearCache: { maxStaleness: 10_000 } }, 'reader')
  const writer = await cluster.connect({ timeout: 10_000 }, 'writer')
  await cluster.run(writer.set('k', 'old'))
  const read = async (): Promise<void> => {
    const value = await cluster.run(reader.get('k'))
    expect(reader.peek('k')).toBe(value)
  }
  const primary = (): TestNode =>
    cluster.nodes.find(({ core }) => core?.dataPlane?.replicator.primaries[0]?.role === 'primary') as TestNode
  const beginStop = async (): Promise<void> => {
    const node = primary()
    void cluster.stopNode(node)
    await cluster.waitFor(() => node.core?.isStopping !== false)
  }
  /** Checks that the reader no longer has the former value after a write, and returns how long that write took. */
  const write = async (): Promise<number> => {
    const begunMs = cluster.time.monotonicMs()
    await cluster.run(writer.set('k', begunMs))
    expect(reader.peek('k')).toBeUndefined()
    return cluster.time.monotonicMs() - begunMs
  }
  const cutOffReader = (): void => {
    for (const { nodeId } of cluster.nodes) cluster.network.cut(nodeId, 'reader')
  }
  await read()
  return { cluster, primary, beginStop, read, write, cutOffReader }
}

it('a write does not wait for a lease when its primary stops', async () => {
  const { beginStop, write } = await open()
  await beginStop()
  expect(await write()).toBeLessThan(PAUSE_MS_MAX)
})

it('a write waits for a near cache that the stopping primary cannot reach', async () => {
  const { beginStop, write, cutOffReader } = await open()
  cutOffReader()
  await beginStop()
  expect(await write()).toBeGreaterThan(PAUSE_MS_MAX)
})

it("a write waits for a crashed primary's leases to expire, even if a graceful handover follows the crash", async () => {
  const { cluster, primary, beginStop, write, cutOffReader } = await open()
  cutOffReader()
  cluster.killNode(primary())
  await cluster.waitFor(() => primary() !== undefined)
  await beginStop()
  expect(await write()).toBeGreaterThan(PAUSE_MS_MAX)
})

it("a write waits for a crashed primary's leases to expire, even if a graceful handover preceded the crash", async () => {
  const { cluster, primary, beginStop, read, write, cutOffReader } = await open()
  await beginStop()
  await cluster.time.advance(2000)
  await read()
  cutOffReader()
  cluster.killNode(primary())
  expect(await write()).toBeGreaterThan(PAUSE_MS_MAX)
})

it('a write does not wait for a lease when its partition is handed over twice within a second', async () => {
  const { cluster, primary, write } = await open()
  const first = primary()
  const replicator = first.core?.dataPlane?.replicator
  expect(replicator?.movePrimary(0, replicator.primaries[0]?.members[0]?.node ?? -1)).toBe(true)
  await cluster.waitFor(() => primary() !== first)
  // The ring prefers the first primary, so the partition returns to it.
  await cluster.waitFor(() => primary() === first, 600)
  expect(await write()).toBeLessThan(PAUSE_MS_MAX)
})
