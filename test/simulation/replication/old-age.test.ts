/**
 * Tests that age does not change behaviour: a client still works normally after many writes, and so does a cluster
 * after it has lost nodes.
 */

import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import {
  Flag,
  Opcode,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../../src/wire/operations.ts'
import { Status } from '../../../src/wire/results.ts'
import { ClusterBench, text } from '../../support/clusters/cluster-bench.ts'
import type { RawClient } from '../../support/protocol/raw-client.ts'
import { sized } from '../../support/runner/test-size.ts'
import { departed } from '../harness/departed.ts'
import { unhealed } from '../harness/healing.ts'
import {
  addRemovedNode,
  ageClient,
  LONG_IDLE_MS,
  MANY_WRITES,
  removeNode,
  writeInFailover,
} from '../harness/old-age.ts'
import { ScriptedCluster } from '../harness/scripted-cluster.ts'

async function startBench(): Promise<ClusterBench> {
  const bench = await ClusterBench.start({ network: { slowShare: 0 } })
  onTestFinished(() => bench.cluster.close())
  return bench
}

function tablesOf({ nodes }: TestCluster) {
  return nodes.flatMap(({ core }) => core?.dataPlane?.replicator.operations ?? [])
}

/**
 * Sends the first node the retry of an increment that was originally addressed to another node.
 * @returns the result, or NaN if the node refuses the increment
 */
async function retry(
  bench: ClusterBench,
  client: RawClient,
  session: number,
  counter: number,
): Promise<number> {
  const key = text(bench.keyOf(0))
  const { status, reader } = await bench.run(
    client.request((w) => {
      writeOperationStart(w, Opcode.increment, Flag.session, 0)
      writeTarget(w, 0, 0, key, 0, key.length)
      writeOperationId(w, counter, String(session).padStart(16, '0'))
      w.float64(1)
      w.float64(0)
    }),
  )
  return status === Status.ok ? reader.float64() : Number.NaN
}

it.each(sized([MANY_WRITES], [60_000, 132_000, MANY_WRITES]))(
  'a client with %i earlier writes can write during a failover after a long pause, using little memory',
  async (writes) => {
    const { cluster } = await startBench()
    const cache = await cluster.connect({ timeout: 20_000 })
    ageClient(cache, writes)
    await cluster.time.advance(LONG_IDLE_MS)
    expect(tablesOf(cluster).map((table) => table.sessionCount)).toEqual([0, 0, 0])
    expect(await writeInFailover(cluster, cache)).toEqual([])
    expect(tablesOf(cluster).map((table) => table.heldBytes < 10_000)).toEqual([true, true])
  },
)

it('retries from an expired client session take effect exactly once, in whatever order they arrive', async () => {
  const bench = await startBench()
  const client = await bench.client(0)
  const counters = [0, -1, 4, -65_535, 65_535].map((distance) => 2 ** 40 + distance)
  const results: number[] = []
  for (const counter of [...counters, ...counters]) results.push(await retry(bench, client, 1, counter))
  expect(results).toEqual([1, 2, 3, 4, 5, 1, 2, 3, 4, 5])
  for (const table of tablesOf(bench.cluster)) expect(table.session(0, 1).watermark).toBe(2 ** 40 - 65_536)
})

it('a node accepts a late retry of the first write of an unknown session that has made few writes', async () => {
  const bench = await startBench()
  const client = await bench.client(0)
  const count = await retry(bench, client, 1, 131_071)
  expect((await retry(bench, client, 1, 1)) - count).toBe(1)
})

it('followers accept a log record whose client session has expired on all nodes during an outage', async () => {
  const bench = await startBench()
  const { cluster } = bench
  const client = await bench.client(0)
  for (const from of cluster.nodes)
    for (const to of cluster.nodes) cluster.network.cut(from.nodeId, to.nodeId)
  client.firstIncomplete = MANY_WRITES
  await bench.run(client.increment(bench.keyOf(0), 1, { counter: MANY_WRITES }))
  await cluster.time.advance(LONG_IDLE_MS)
  for (const from of cluster.nodes)
    for (const to of cluster.nodes) cluster.network.reset(from.nodeId, to.nodeId)
  cluster.network.healAll()
  await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
  const holders = tablesOf(cluster).filter((table) => [...table.all()].some((one) => one.find(MANY_WRITES)))
  expect(holders).toHaveLength(2)
})

it('idle sessions do not count towards the limit on the sessions that may retry on one stream', async () => {
  const bench = await startBench()
  const client = await bench.client(0)
  for (let session = 1; session <= 64; session++) await retry(bench, client, session, 1)
  expect(await retry(bench, client, 65, 1)).toBeNaN()
  await bench.cluster.time.advance(65_000)
  expect(await retry(bench, client, 65, 1)).toBe(65)
})

it("nodes forget a removed node and a closed client's session, even while another node is down", async () => {
  const snapshots = { intervalMs: 300_000, onStop: false, keepFulls: 1, bytesPerSecond: 0 }
  const cluster = await createTestCluster({ nodes: 4, node: { snapshots }, network: { slowShare: 0 } })
  onTestFinished(() => cluster.close())
  await addRemovedNode(cluster, 'crash')
  for (const node of cluster.nodes.slice(3)) cluster.killNode(node)
  const cache = await cluster.connect({ timeout: 20_000 })
  await cluster.run(Promise.all(Array.from({ length: 20 }, (_, i) => cache.set(`key-${i}`, i))))
  await cluster.run(cache.close())
  await cluster.time.advance(LONG_IDLE_MS)
  for (const { core } of cluster.nodes.slice(0, sized(2, 3)))
    expect(core?.dataPlane && departed(core.dataPlane, core)).toEqual([])
})

it('nodes stop dialling a removed node whose machine has lost power', async () => {
  const { cluster } = await startBench()
  await addRemovedNode(cluster, 'power loss')
  await cluster.time.advance(30_000)
  for (const { core } of cluster.nodes.slice(0, sized(1, 3)))
    expect(core?.dataPlane && departed(core.dataPlane, core)).toEqual([])
})

it('nodes forget a removed node that has voted and has received copies of large values', async () => {
  const bench = await startBench()
  const { cluster } = bench
  const cache = await cluster.connect({ compression: false })
  await cluster.run(cache.set(bench.keyOf(0), Buffer.alloc(100_000)))
  const removed = bench.node(2)
  cluster.killNode(removed)
  cluster.startNode(removed)
  await cluster.time.advance(10_000)
  await cluster.run(cluster.stopNode(removed))
  cluster.startNode(cluster.addNode())
  await removeNode(cluster, removed.nodeId)
  const { core } = bench.node(0)
  await cluster.time.advance(LONG_IDLE_MS)
  expect(core?.dataPlane && departed(core.dataPlane, core)).toEqual([])
})

it.for([1, 2])(
  'follower %i takes over although a client has made many writes since its last one there',
  async (at) => {
    const cluster = await ScriptedCluster.start({ nodes: 3, node: { partitionCount: 1 } })
    const replicas = cluster.replicas()
    const [primary, behind] = [replicas[0], replicas[at] ?? replicas[0]]
    await cluster.fill(['k'], 'old')
    await cluster.time.advance(100)
    cluster.network.cut(primary.nodeId, behind.nodeId)
    ageClient(cluster.cache, MANY_WRITES)
    await cluster.fill(['k'], 'new')
    cluster.killNode(primary)
    expect(await cluster.read(['k'])).toEqual(['new'])
  },
)
