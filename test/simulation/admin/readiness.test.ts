/** Tests that a node that reports itself as ready does answer calls, after every kind of restart. */

import { expect, it } from 'vitest'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { Readiness } from '../../../src/node/readiness.ts'
import type { TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { adminOf } from '../../harness/admin-on-cluster.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

const KEYS = keysOf(100)
const snapshots = { intervalMs: 300_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }

async function filled(options: TestClusterOptions = {}): Promise<ScriptedCluster> {
  const cluster = await ScriptedCluster.start({ ...options, node: { snapshots, ...options.node } })
  await cluster.fill(KEYS, 1)
  await cluster.run(cluster.cache.close())
  return cluster
}

function readinessOf({ nodes }: ScriptedCluster): Readiness[] {
  return nodes.flatMap(({ core }) => (core === undefined ? [] : new Readiness(core)))
}

/**
 * Waits until any node reports that it is ready, and then expects calls to succeed. Their timeout is short, so they
 * fail if any partition is not serving yet.
 */
async function expectCallsOnceReady(cluster: ScriptedCluster, limitMs: number): Promise<void> {
  const all = readinessOf(cluster)
  await cluster.waitFor(() => all.some(({ obstacle }) => obstacle === undefined), limitMs)
  const cache = await cluster.connect({ timeout: 500 })
  expect(await cluster.run(cache.mget(KEYS))).toEqual(KEYS.map(() => 1))
  await cluster.run(cache.mset(KEYS.map((key) => [key, 2] as const)))
  await cluster.waitFor(() => all.every(({ obstacle }) => obstacle === undefined))
}

it('a restarted cluster becomes ready without delay even if a new node joins at the same time', async () => {
  const cluster = await filled()
  await cluster.stopAll()
  cluster.addNode()
  cluster.startAll()
  await expectCallsOnceReady(cluster, 5000)
})

it('calls succeed as soon as a node is ready, when the cluster restarts after a crash and two clean stops', async () => {
  const cluster = await filled()
  cluster.killNode(cluster.node(1))
  await cluster.time.advance(3000)
  await cluster.run(Promise.all([0, 2].map((at) => cluster.stopNode(cluster.node(at)))))
  cluster.startAll()
  await expectCallsOnceReady(cluster, 5000)
})

it('calls succeed as soon as a node is ready, when the cluster restarts with one disk lost', async () => {
  const cluster = await filled({ regions: [{ keepAfterLoss: true }] })
  await cluster.stopAll()
  for (const [at, node] of cluster.nodes.entries())
    cluster.startNode(node, { disk: at === 1 ? 'empty' : 'kept' })
  await expectCallsOnceReady(cluster, 5000)
})

it('calls succeed as soon as a node is ready, when the cluster restarts after a node-by-node shutdown', async () => {
  const cluster = await filled()
  for (const node of cluster.nodes) {
    await cluster.run(cluster.stopNode(node))
    await cluster.time.advance(5000)
  }
  cluster.startAll()
  await expectCallsOnceReady(cluster, 5000)
})

it('no node is ready while the restarted cluster waits for a node that stays down', async () => {
  const cluster = await filled({ regions: [{ keepAfterLoss: true }] })
  await cluster.stopAll()
  for (const at of [0, 1]) cluster.startNode(cluster.node(at))
  await expectCallsOnceReady(cluster, 30_000)
})

it('no node is ready until the partitions have enough in-sync copies to accept writes', async () => {
  const cluster = await filled({ regions: [{ minInSync: 2 }] })
  await cluster.stopAll()
  const release = cluster.network.hold(({ type }) => type === FrameType.syncBegin)
  cluster.startAll()
  const all = readinessOf(cluster)
  await cluster.time.advance(3000)
  expect(all.map(({ obstacle }) => obstacle)).toEqual(all.map(() => 'some partitions do not serve yet'))
  release()
  await expectCallsOnceReady(cluster, 30_000)
})

it('the failure of a node does not make the others unready', async () => {
  const cluster = await filled()
  const readiness = new Readiness(cluster.node(0).core as NodeCore)
  expect(readiness.obstacle).toBeUndefined()
  cluster.killNode(cluster.node(2))
  for (let step = 0; step < 100; step++) {
    await cluster.time.advance(20)
    expect(readiness.obstacle).toBeUndefined()
  }
})

it('nodes report started but not ready while all partitions wait for manual recovery', async () => {
  const cluster = await filled({ node: { onMajorityLoss: 'block' } })
  await cluster.stopAll()
  cluster.startAll()
  const all = readinessOf(cluster)
  await cluster.time.advance(5000)
  for (const { isStarting, needsRecovery, obstacle } of all)
    expect([isStarting, needsRecovery, obstacle]).toEqual([false, true, expect.stringContaining('lost')])
  await cluster.run(adminOf(cluster).recover({ acceptLoss: true }))
  await expectCallsOnceReady(cluster, 5000)
})
