/**
 * Tests the graceful stop of a full node that has the only copy of some partitions. These partitions wait for the node
 * to return, but only for a limited time.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { NodeOptions } from '../../../src/control/node-options.ts'
import { Readiness } from '../../../src/node/readiness.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'
import { adminOf, fill, SMALL_NODE } from '../../support/snapshots/full-nodes.ts'
import { unhealed } from '../harness/healing.ts'
import { simulateRestart } from '../harness/restart-simulation.ts'

const KEYS = Array.from({ length: 100 }, (_, i) => `k${i}`)
const ALL = KEYS.map(() => 1)
const snapshots = { intervalMs: 600_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }

type Nodes = readonly [TestNode, TestNode, TestNode, ...TestNode[]]

/** @param options node options, which are read again whenever a node starts */
async function full(options: Partial<NodeOptions> = {}, count = 3) {
  const cluster = await createTestCluster({
    ...SMALL_NODE,
    nodes: count,
    node: { ...SMALL_NODE.node, replicationFactor: 1, partitionCount: 60, snapshots },
    eachNode: () => options,
  })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ timeout: 2000 })
  await cluster.run(cache.mset(KEYS.map((key) => [key, 1] as const)))
  await fill(cluster)
  await cluster.time.advance(1000)
  const read = () => cluster.run(cache.mget(KEYS))
  return { cluster, cache, read, nodes: cluster.nodes as Nodes }
}

async function stop(cluster: TestCluster, node: TestNode): Promise<void> {
  expect(await cluster.run(cluster.stopNode(node))).toBeUndefined()
}

async function start(cluster: TestCluster, node: TestNode): Promise<void> {
  cluster.startNode(node)
  await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
}

const entriesOf = (nodes: readonly TestNode[]) => nodes.map(({ core }) => core?.status().entries)

describe('stopping a full node that holds the only copy of some partitions', () => {
  it('the node restores these partitions when it returns, and no other node evicts entries', async () => {
    const { cluster, read, nodes } = await full()
    const before = entriesOf(nodes.slice(1))
    await stop(cluster, nodes[0])
    await cluster.time.advance(60_000)
    expect(nodes[1].core?.control.topology?.ring.nodes).toHaveLength(3)
    await start(cluster, nodes[0])
    await cluster.time.advance(3000)
    expect(await read()).toEqual(ALL)
    expect(entriesOf(nodes.slice(1))).toEqual(before)
    const { heldBytes = 0, roomBytes = 1 } = nodes[0].core?.dataPlane?.replicator.room.measure() ?? {}
    expect(heldBytes / roomBytes).toBeGreaterThan(0.99)
  })

  it('the node loads all these partitions even if it restarts with slightly less memory', async () => {
    const options = { memoryHighShare: 0.65 }
    const { cluster, read, nodes } = await full(options)
    await stop(cluster, nodes[0])
    options.memoryHighShare = 0.55
    await start(cluster, nodes[0])
    expect(await read()).toEqual(ALL)
  })

  it('the cluster does not wait for the node if the node could not save its snapshot', async () => {
    const { cluster, read, nodes } = await full()
    Object.assign(nodes[2].snapshotDisk ?? {}, { full: true })
    expect(await cluster.run(cluster.stopNode(nodes[2]))).toMatchObject({ code: 'STORAGE_FAILED' })
    await cluster.time.advance(20_000)
    expect(await read()).toContain(undefined)
  })

  it('calls to these partitions fail with an error that says what to do', async () => {
    const { cluster, cache, nodes } = await full()
    await stop(cluster, nodes[0])
    const advice = /node-1 is down.*start it again, or run `ringcache cluster recover --accept-loss`/
    for (const call of [(key: string) => cache.get(key), (key: string) => cache.set(key, 2)]) {
      const results = await cluster.run(Promise.allSettled(KEYS.map(call)))
      const errors = results.flatMap((result) => (result.status === 'rejected' ? result.reason : []))
      expect(errors.length).toBeGreaterThan(0)
      for (const error of errors)
        expect(error).toMatchObject({ code: 'UNAVAILABLE', message: expect.stringMatching(advice) })
    }
  })

  it('the cluster resets these partitions to empty after five minutes, even if the coordinator changes', async () => {
    const { cluster, cache, read, nodes } = await full({}, 5)
    const [coordinator, , stopped] = nodes
    await stop(cluster, stopped)
    await cluster.time.advance(200_000)
    cluster.killNode(coordinator)
    await cluster.time.advance(3000)
    cluster.startNode(coordinator)
    await cluster.time.advance(92_000)
    await expect(read()).rejects.toThrow(/node-3 is down/)
    await cluster.time.advance(10_000)
    await cluster.run(Promise.all(KEYS.map((key) => cache.delete(key))))
    await start(cluster, stopped)
    expect(await read()).toEqual(KEYS.map(() => undefined))
  })

  it.each(['recover', 'remove'])(
    'the operator command %s resets these partitions to empty',
    async (command) => {
      const { cluster, read, nodes } = await full()
      await stop(cluster, nodes[0])
      const admin = adminOf(cluster)
      await cluster.run<unknown>(
        command === 'recover' ? admin.recover() : admin.removeNode({ nodeId: 'node-1' }),
      )
      const values = await read()
      expect(values).toContain(undefined)
      expect(nodes[1].core?.control.topology?.nodes.flatMap(({ kept = [] }) => kept)).toEqual([])
      await start(cluster, nodes[0])
      expect(await read()).toEqual(values)
    },
  )

  it('the cluster waits for the node even if the stop left the voters without a majority', async () => {
    const { cluster, read, nodes } = await full()
    const [first, second] = nodes
    await stop(cluster, first)
    await stop(cluster, second)
    cluster.startNode(first)
    await cluster.time.advance(40_000)
    await expect(read()).rejects.toThrow(/node-2 is down/)
    expect(first.core && new Readiness(first.core).obstacle).toBeUndefined()
    await start(cluster, second)
    expect(await read()).toEqual(ALL)
  })

  it.each(sized([1], [0, 1]))(
    'the cluster waits for both replicas if two stop at the same time (replica %i returns first)',
    async (first) => {
      const { cluster, read, nodes } = await full({ replicationFactor: 2 }, 5)
      const inSync = nodes[0].core?.control.topology?.partitions[0]?.inSync ?? []
      const holders = inSync.flatMap((index) => nodes[index] ?? [])
      const errors = await cluster.run(Promise.all(holders.map((node) => cluster.stopNode(node))))
      expect(errors).toEqual([undefined, undefined])
      cluster.startNode(holders[first] as TestNode)
      await cluster.time.advance(15_000)
      await expect(read()).rejects.toThrow(/ringcache cluster recover --accept-loss/)
      await start(cluster, holders[1 - first] as TestNode)
      expect(await read()).toEqual(ALL)
    },
  )

  it('the cluster waits for the node again if it crashes right after rejoining', async () => {
    const { cluster, read, nodes } = await full()
    const [coordinator, , stopped] = nodes
    await stop(cluster, stopped)
    cluster.startNode(stopped)
    const hasJoined = (): boolean =>
      coordinator.core?.control.topology?.nodes.some(
        ({ incarnation }) => incarnation === stopped.core?.incarnation,
      ) === true
    while (!hasJoined()) await cluster.time.advance(0.1)
    cluster.killNode(stopped)
    await cluster.time.advance(20_000)
    await start(cluster, stopped)
    expect(await read()).toEqual(ALL)
  })
})

it.each(sized([4], [3, 4, 8, 10, 14, 17, 19, 20, 24]))(
  'a random restart simulation violates no invariant (seed %i)',
  async (seed) => {
    expect((await simulateRestart(seed)).violations).toEqual([])
  },
)
