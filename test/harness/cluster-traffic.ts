/**
 * Counts the messages that the nodes of a simulated cluster send each other in five scenarios: an idle cluster, a tag
 * invalidation, a killed node, a joining node and a hung node. The benchmark `scale` prints the counts, and a test
 * checks them against upper limits.
 */

import { progressOf, stepsLeft } from '../../src/control/rebalance/progress.ts'
import { TestCluster, type TestNode } from '../../src/testing/test-cluster.ts'
import { FrameType } from '../../src/wire/frames.ts'

export type TrafficScenario = 'idle' | 'tag' | 'kill' | 'join' | 'hang'

/** The average traffic that one node sends. In an idle cluster, the figures are per second. */
export interface Traffic {
  readonly messages: number
  readonly bytes: number
  /** The number of messages sent by the busiest node. */
  readonly busiest: number
  /**
   * The duration of the scenario in virtual time, or 0 for an idle cluster. An invalidation ends when the call returns.
   * A node failure ends when all partitions are served again. A join ends when all partition moves have finished.
   */
  readonly ms: number
  /** The number of messages of each frame type. */
  readonly frames: Readonly<Record<string, number>>
}

const PARTITIONS = 1024
/** How long to wait until a node without work counts as idle. */
const SETTLE_MS = 6000
/** How long idle traffic is measured. The time equals the interval at which replicas compare their contents. */
const IDLE_MS = 5000
const INVALIDATIONS = 5
/**
 * The approximate time that background updates take to spread through the cluster. These updates are gossip, and the
 * reports of which client operations are complete.
 */
const RUMOUR_MS = 1000
const LIMIT_MS = 120_000
const POLL_MS = 10
/** The size of a heartbeat, which is a REPLICATE frame without any payload. */
const HEARTBEAT_BYTES = 14
const PERIODIC = new Set([
  'heartbeat',
  'ack',
  'contact',
  'contacted',
  'gossipPing',
  'gossipAck',
  'compare',
  'compared',
])
const FRAME_NAMES = new Map<number | undefined, string>(
  Object.entries(FrameType).map(([name, type]) => [type, name]),
)

/**
 * Measures the traffic of each `TrafficScenario` in sequence on one cluster. The counts for failures and joins exclude
 * periodic frames.
 */
export async function* measureTraffic(nodes: number, seed = 1): AsyncGenerator<[TrafficScenario, Traffic]> {
  const cluster = new TestCluster({ nodes, seed, node: { partitionCount: PARTITIONS } })
  // The node to kill and later to pause. The node with the highest id is chosen to avoid nodes with special roles. That
  // node is not a voter in a large cluster, and not the coordinator in a small cluster.
  const victim = cluster.nodes.toSorted((a, b) => (a.nodeId < b.nodeId ? -1 : 1)).at(-1)
  if (victim === undefined) return
  const rebalanced = (): Promise<number> => until(cluster, () => isBalanced(cluster))
  try {
    await cluster.start()
    await cluster.time.advance(SETTLE_MS)
    yield ['idle', await count(cluster, IDLE_MS / 1000, () => cluster.time.advance(IDLE_MS).then(() => 0))]
    yield ['tag', await invalidations(cluster)]
    await cluster.time.advance(RUMOUR_MS)

    cluster.killNode(victim)
    yield ['kill', await count(cluster, 1, () => failover(cluster, victim), PERIODIC)]
    cluster.startNode(victim)
    await rebalanced()

    cluster.startNode(cluster.addNode())
    yield ['join', await count(cluster, 1, rebalanced, PERIODIC)]

    await cluster.time.advance(SETTLE_MS)
    victim.host.pause()
    yield ['hang', await count(cluster, 1, () => failover(cluster, victim), PERIODIC)]
  } finally {
    cluster.close()
  }
}

async function invalidations(cluster: TestCluster): Promise<Traffic> {
  const cache = await cluster.connect()
  const tags = Array.from({ length: INVALIDATIONS }, (_, at) => `tag-${at}`)
  for (const tag of tags) await cluster.run(cache.set(tag, 1, { tags: [tag] }))
  // This call opens the client's streams before the measurement starts.
  await cluster.run(cache.invalidateTags('another'))
  const traffic = await count(cluster, INVALIDATIONS, async () => {
    const startMs = cluster.time.monotonicMs()
    for (const tag of tags) await cluster.run(cache.invalidateTags(tag))
    return (cluster.time.monotonicMs() - startMs) / INVALIDATIONS
  })
  await cluster.run(cache.close())
  return traffic
}

/**
 * Advances time until the topology lists `victim` as failed and gossip has died down.
 * @returns the virtual milliseconds until the other nodes served all partitions
 */
async function failover(cluster: TestCluster, victim: TestNode): Promise<number> {
  const others = cluster.nodes.filter((node) => node !== victim)
  const served = (): number =>
    others.reduce((sum, { core }) => sum + (core?.dataPlane?.replicator.primaries.length ?? 0), 0)
  const ms = await until(cluster, () => served() === PARTITIONS)
  await until(
    cluster,
    () => others[0]?.core?.control.topology?.nodes.some(({ state }) => state === 'failed') === true,
  )
  await cluster.time.advance(RUMOUR_MS)
  return ms
}

function isBalanced({ nodes }: TestCluster): boolean {
  const topology = nodes[0]?.core?.control.topology
  return (
    topology?.ring.nodes.length === nodes.length &&
    topology.nodes.filter(({ state }) => state === 'active').length === nodes.length &&
    stepsLeft(progressOf(topology)) === 0 &&
    topology.partitions.every(({ unsettled }) => unsettled.length === 0)
  )
}

/** Advances virtual time until `isTrue` returns true, and returns the elapsed milliseconds. */
async function until({ time }: TestCluster, isTrue: () => boolean): Promise<number> {
  let ms = 0
  for (; !isTrue(); ms += POLL_MS) {
    if (ms >= LIMIT_MS) throw new Error(`the cluster did not settle within ${LIMIT_MS} ms`)
    await time.advance(POLL_MS)
  }
  return ms
}

/**
 * Counts the traffic between the nodes while `work` runs.
 * @param times how often `work` repeats the measured action; the counts are divided by this number
 */
async function count(
  { network, nodes }: TestCluster,
  times: number,
  work: () => Promise<number>,
  leftOut: ReadonlySet<string> = new Set(),
): Promise<Traffic> {
  const sent = new Map(nodes.map(({ nodeId }) => [nodeId, 0]))
  const frames: Record<string, number> = {}
  const share = 1 / (times * nodes.length)
  let [messages, bytes] = [0, 0]
  const { onDelivery } = network
  network.onDelivery = (from, to, body) => {
    const isHeartbeat = body[0] === FrameType.replicate && body.length === HEARTBEAT_BYTES
    const name = isHeartbeat ? 'heartbeat' : (FRAME_NAMES.get(body[0]) ?? 'unknown')
    const before = sent.get(from)
    if (before === undefined || !sent.has(to) || leftOut.has(name)) return
    sent.set(from, before + 1)
    frames[name] = (frames[name] ?? 0) + share
    messages += share
    bytes += body.length * share
  }
  const ms = await work()
  network.onDelivery = onDelivery
  return { messages, bytes, busiest: Math.max(...sent.values()) / times, ms, frames }
}
