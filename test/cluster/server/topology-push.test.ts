/**
 * Tests how nodes push the topology to clients. When nodes join or fail, many topologies follow in quick succession. A
 * client soon gets the newest topology, but not every intermediate version.
 */

import { afterEach, expect, test } from 'vitest'
import { DEFAULT_REGION } from '../../../src/control/node-options.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'

let cluster: TestCluster

afterEach(() => {
  cluster.close()
})

/** Starts a cluster with a constant network latency, so that messages arrive at the same intervals as they are sent. */
async function start(): Promise<void> {
  cluster = await createTestCluster({
    nodes: 3,
    node: { partitionCount: 256 },
    network: { latencyMinMs: 1, latencyMaxMs: 1, slowShare: 0 },
  })
  await cluster.connect()
  await cluster.time.advance(1000)
}

/** Starts recording the times at which topology frames reach the client, grouped by the sending node. */
function countPushes(): Map<string, number[]> {
  const { network, time } = cluster
  const pushes = new Map<string, number[]>()
  const { onDelivery } = network
  network.onDelivery = (from, to, body) => {
    onDelivery?.(from, to, body)
    if (to !== 'app' || body[0] !== FrameType.topology) return
    const times = pushes.get(from) ?? []
    pushes.set(from, times)
    times.push(time.monotonicMs())
  }
  return pushes
}

const epoch = (): number => cluster.nodes[0]?.core?.control.epoch ?? 0

test("a node's failure and return cause few topology changes, and no node pushes a change to a client twice", async () => {
  await start()
  const pushes = countPushes()
  const before = epoch()
  const node = cluster.nodes[2]
  if (node === undefined) throw new Error('there are three nodes')
  cluster.killNode(node)
  await cluster.time.advance(2000)
  cluster.startNode(node)
  await cluster.time.advance(20_000)
  // Check that changes are batched into few topologies. Without batching there would be far more, because each of the
  // 256 partitions takes three steps to lose and regain a copy.
  const epochs = epoch() - before
  expect(epochs).toBeLessThan(100)
  for (const at of ['node-1', 'node-2']) {
    const messages = pushes.get(at)?.length ?? 0
    expect(messages).toBeGreaterThan(1)
    expect(messages).toBeLessThanOrEqual(epochs)
  }
})

test('rapid topology changes are pushed to a client at least 20 ms apart, ending with the newest topology', async () => {
  await start()
  const pushes = countPushes()
  const before = epoch()
  for (let i = 0; i < 40; i++) {
    const region = { ...DEFAULT_REGION, name: `region-${i}`, group: 'default' }
    cluster.nodes[0]?.core?.control.propose({ kind: 'RegionCreated', region })
    await cluster.time.advance(10)
  }
  await cluster.time.advance(1000)
  const epochs = epoch() - before
  expect(epochs).toBeGreaterThan(20)
  for (const at of ['node-1', 'node-2', 'node-3']) {
    const times = pushes.get(at) ?? []
    expect(times.length).toBeGreaterThan(1)
    expect(times.length).toBeLessThan(0.7 * epochs)
    for (let i = 1; i < times.length; i++) expect((times[i] ?? 0) - (times[i - 1] ?? 0)).toBeGreaterThan(19)
  }
  const cache = await cluster.connect()
  await cluster.run(cache.region('region-39').set('a key', 1))
})
