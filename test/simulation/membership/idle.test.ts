/**
 * Tests how much work an idle cluster does. This matters because every timer and every message wakes a process, all day
 * long.
 */

import { afterEach, expect, test } from 'vitest'
import { alignedTo } from '../../../src/adapters/system/scheduler.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'

const SECONDS = 30
/**
 * The maximum number of messages that an idle node may send per second. Most messages are heartbeats and their ACKs,
 * which show the other nodes four times a second that this node is alive.
 */
const MESSAGES_MAX = 18
let cluster: TestCluster

afterEach(() => {
  cluster.close()
})

interface Figures {
  readonly timers: number
  readonly messages: number
}

/**
 * Starts a cluster and counts the timers and messages of its nodes. Returns a function that gives the totals so far.
 */
async function startCountingCluster(): Promise<() => Figures> {
  cluster = new TestCluster({ nodes: 3, node: { partitionCount: 1024 } })
  let timers = 0
  let messages = 0
  const { network, nodes } = cluster
  for (const { host } of nodes) {
    const after = host.after.bind(host)
    host.after = (delayMs, task) =>
      after(delayMs, () => {
        timers++
        task()
      })
  }
  const names = new Set(nodes.map(({ host }) => host.name))
  const { onDelivery } = network
  network.onDelivery = (from, to, body) => {
    if (names.has(from)) messages++
    onDelivery?.(from, to, body)
  }
  await cluster.start()
  return () => ({ timers, messages })
}

/**
 * Measures how many timers a node runs and how many messages it sends each second, once the startup activity has ended.
 */
async function perSecond(counts: () => Figures): Promise<Figures> {
  await cluster.time.advance(20_000)
  const before = counts()
  await cluster.time.advance(1000 * SECONDS)
  const after = counts()
  const share = SECONDS * cluster.nodes.length
  return {
    timers: (after.timers - before.timers) / share,
    messages: (after.messages - before.messages) / share,
  }
}

test('a node that has nothing to do runs few timers and sends few messages', async () => {
  const { timers, messages } = await perSecond(await startCountingCluster())
  expect.soft(timers).toBeLessThan(12)
  expect.soft(messages).toBeLessThan(MESSAGES_MAX)
})

test('an idle client causes no extra timers or messages on a node', async () => {
  const counts = await startCountingCluster()
  const cache = await cluster.connect()
  await cluster.run(cache.set('a key', 'a value'))
  const { timers, messages } = await perSecond(counts)
  expect.soft(timers).toBeLessThan(12)
  expect.soft(messages).toBeLessThan(MESSAGES_MAX)
  await cluster.run(cache.close())
})

/** The points in the heartbeat cycle at which the tests pause a node. A full cycle lasts two heartbeat intervals. */
const PHASES_MS = [0, 120, 240, 260, 380, 495]

async function idleCluster(nodes = 3): Promise<[TestNode, TestNode, ...TestNode[]]> {
  cluster = new TestCluster({ nodes, network: { slowShare: 0 } })
  await cluster.start()
  await cluster.time.advance(8000)
  const [first, second, ...others] = cluster.nodes
  if (first === undefined || second === undefined) throw new Error('too few nodes')
  return [first, second, ...others]
}

/** Returns the receiver of each frame of the given type that `node` sends while `work` runs. */
async function receiversOf(node: TestNode, type: number, work: () => Promise<unknown>): Promise<string[]> {
  const receivers: string[] = []
  cluster.network.onDelivery = (from, to, body) => {
    if (from === node.nodeId && body[0] === type) receivers.push(to)
  }
  await work()
  cluster.network.onDelivery = undefined
  return receivers
}

test('idle nodes halve their heartbeat rate and still keep their leases', async () => {
  const [first] = await idleCluster()
  const replicator = first.core?.dataPlane?.replicator
  const idle = await receiversOf(first, FrameType.replicate, async () => {
    for (let ms = 0; ms < 2000; ms += 10) {
      expect(replicator?.primaries.every((replica) => replicator.reads.hasLease(replica))).toBe(true)
      await cluster.time.advance(10)
    }
  })
  expect(idle).toHaveLength(2 * 4)

  const cache = await cluster.connect()
  await cluster.run(cache.mget(Array.from({ length: 40 }, (_, at) => `key ${at}`)))
  await cluster.time.advance(100)
  expect(await receiversOf(first, FrameType.replicate, () => cluster.time.advance(2000))).toHaveLength(2 * 8)
})

test('idle nodes send heartbeats at the full rate if their timers are out of phase', async () => {
  const [first, second] = await idleCluster()
  first.host.suspend()
  await cluster.time.advance(100)
  first.host.resume()
  await cluster.time.advance(8000)
  const receivers = await receiversOf(second, FrameType.replicate, () => cluster.time.advance(2000))
  expect(receivers.filter((nodeId) => nodeId === first.nodeId)).toHaveLength(8)
})

test('a wall clock jump costs no node its leases or partitions, even with timers aligned to that clock', async () => {
  const [first, second] = await idleCluster()
  for (const { host } of cluster.nodes)
    Object.assign(host, { alignedMs: (delayMs: number) => alignedTo(Math.floor(host.wallMs()), delayMs) })
  const epoch = first.core?.control.epoch
  const replicator = second.core?.dataPlane?.replicator
  const hasLeases = () => replicator?.primaries.every((replica) => replicator.reads.hasLease(replica))
  for (const jumpMs of [20, -40, 140, -120, -3_600_010, 3_600_010]) {
    second.host.jumpWallClock(jumpMs)
    // A large clock jump invalidates the leases, so wait until the next heartbeat has renewed them (R24).
    if (Math.abs(jumpMs) > 500) await cluster.waitFor(() => hasLeases() === true, 600)
    for (let ms = 0; ms < 2000; ms += 20) {
      await cluster.time.advance(20)
      expect(hasLeases()).toBe(true)
    }
  }
  expect(first.core?.control.epoch).toBe(epoch)
  // The clocks agree again, so the nodes again take turns sending heartbeats.
  expect(await receiversOf(first, FrameType.replicate, () => cluster.time.advance(2000))).toHaveLength(2 * 4)
})

test.each(PHASES_MS)(
  'an idle node keeps its partitions if it stalls for 0.8 s (%i ms into the heartbeat cycle)',
  async (phaseMs) => {
    const [first, second] = await idleCluster()
    const epoch = first.core?.control.epoch
    await cluster.time.advance(phaseMs)
    second.host.pause()
    await cluster.time.advance(800)
    second.host.resume()
    await cluster.time.advance(3000)
    expect(first.core?.control.epoch).toBe(epoch)
  },
)

test.each(PHASES_MS)(
  'an idle node is replaced after hanging for 1.1 s (%i ms into the heartbeat cycle)',
  async (phaseMs) => {
    const [first, second, ...others] = await idleCluster()
    await cluster.time.advance(phaseMs)
    second.host.pause()
    await cluster.time.advance(1200)
    expect(first.core?.control.voterContactMs()).toBeGreaterThan(first.host.monotonicMs() - 1000)
    const primaries = [first, ...others].flatMap(({ core }) => core?.dataPlane?.replicator.primaries ?? [])
    expect(primaries).toHaveLength(8)
  },
)

test('a node contacts non-voters only while it cannot reach a majority of the voters', async () => {
  const [first] = await idleCluster(8)
  const voters: string[] = first.core?.control.topology?.voters.map(({ nodeId }) => nodeId) ?? []
  const [node = first, ...others] = cluster.nodes.filter(({ nodeId }) => !voters.includes(nodeId))
  const contacted = async (): Promise<Set<string>> =>
    new Set(await receiversOf(node, FrameType.contact, () => cluster.time.advance(2000)))
  expect(await contacted()).toEqual(new Set(voters))
  expect(await receiversOf(node, FrameType.contact, () => cluster.time.advance(2000))).toHaveLength(4 * 3)
  for (const voter of voters) cluster.network.cut(node.nodeId, voter)
  expect([...(await contacted())]).toEqual(expect.arrayContaining(others.map(({ nodeId }) => nodeId)))
})
