/**
 * Counts what the nodes of a simulated cluster send each other: when idle, and for a tag invalidation, a killed node, a
 * join and a hung node. The benchmark `scale` prints the counts, and a test bounds them.
 */

import { progressOf, stepsLeft } from '../../src/control/rebalance/progress.ts'
import { TestCluster, type TestNode } from '../../src/testing/test-cluster.ts'
import { FrameType } from '../../src/wire/frames.ts'

export type Occasion = 'idle' | 'tag' | 'kill' | 'join' | 'hang'

/** Sent per node. When idle, per node and second. */
export interface Traffic {
  readonly messages: number
  readonly bytes: number
  /** Messages of the node that sends most. */
  readonly busiest: number
  /** Virtual time until the call returned, all partitions were served again, or all had moved. 0 when idle. */
  readonly ms: number
  /** Messages by the name of their frame. */
  readonly frames: Readonly<Record<string, number>>
}

const PARTITIONS = 1024
/** Until a node without work counts as idle. */
const SETTLE_MS = 6000
/** One period of the comparisons of replicas. */
const IDLE_MS = 5000
const INVALIDATIONS = 5
/** News and marks spread for about this long. */
const RUMOUR_MS = 1000
const LIMIT_MS = 120_000
const POLL_MS = 10
/** A REPLICATE without watermarks and records. */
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

/** Runs the occasions one after the other on one cluster. Those of failures and joins leave out periodic frames. */
export async function* measureTraffic(nodes: number, seed = 1): AsyncGenerator<[Occasion, Traffic]> {
  const cluster = new TestCluster({ nodes, seed, node: { partitionCount: PARTITIONS } })
  // Neither of them is a voter in a large cluster, nor the coordinator in a small one.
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
  // Opens the client's streams.
  await cluster.run(cache.invalidateTags('another'))
  const traffic = await count(cluster, INVALIDATIONS, async () => {
    const startMs = cluster.time.monotonicMs()
    for (const tag of tags) await cluster.run(cache.invalidateTags(tag))
    return (cluster.time.monotonicMs() - startMs) / INVALIDATIONS
  })
  await cluster.run(cache.close())
  return traffic
}

/** Runs until the record has the node as failed and gossip is quiet. @returns when the others served all partitions */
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

/** @returns the virtual time that it took */
async function until({ time }: TestCluster, isTrue: () => boolean): Promise<number> {
  let ms = 0
  for (; !isTrue(); ms += POLL_MS) {
    if (ms >= LIMIT_MS) throw new Error(`the cluster did not settle within ${LIMIT_MS} ms`)
    await time.advance(POLL_MS)
  }
  return ms
}

/** @param times how often `work` does what is counted */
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
