/**
 * Checks the memory of nodes once their clients make no more calls:
 *
 * - Each memory counter equals what the node really stores, which is recomputed from entries, records and tables.
 * - Nothing is pending, and only entries and the backlog refer to large values.
 * - Each tunnel of a relay carries the stream of a client.
 * - No table refers to a client, session or node that no longer exists (departed.ts).
 *
 * Uploads must be gone long before the node's own timeout for stalled uploads, because that timeout would hide a leak.
 */

import type { Engine, EntryIndex, LargeValue } from '../../../src/engine/engine.ts'
import { HASH_END } from '../../../src/engine/engine.ts'
import type { FullDataPlane } from '../../../src/features/features.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { SLOT_BYTES } from '../../../src/replication/state/clients/operation-table.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import type { NodeIndex } from '../../../src/topology/topology.ts'
import { departed } from './departed.ts'

type Check = (plane: FullDataPlane, core: NodeCore) => string[]

/**
 * How long unfinished uploads may remain on a node after the last call. This is enough for the last frames to arrive
 * and for cut streams to be reset. It is well below the node's own upload timeout of 30 s, which would hide a leak.
 */
const TRANSFERS_MS_MAX = 10_000
/**
 * How long pending state other than uploads may remain on a node after the last call. The last write ends within 30 s,
 * its result is kept for up to 90 s, and old results are dropped every 5 s. Clocks may also be 5 % slow.
 */
const OUTCOMES_MS_MAX = 135_000
const STEP_MS = 2500
const NO_NODE = -1 as NodeIndex

/**
 * Advances time until nothing is pending, and checks the memory of the nodes.
 * @returns the problems found
 */
export async function memoryAtRest(cluster: TestCluster): Promise<string[]> {
  const early = await remaining(cluster, TRANSFERS_MS_MAX, [uploads])
  early.push(...problemsOf(cluster, [accounts]))
  if (early.length > 0) return early
  const late = await remaining(cluster, OUTCOMES_MS_MAX, [pending, (_, core) => tunnels(core, cluster)])
  // Search only one random node for references to former clients and nodes, because the search is slow.
  const drawnIndex = cluster.random.uint32() % cluster.nodes.length
  const drawn = { nodes: cluster.nodes.slice(drawnIndex, drawnIndex + 1) }
  return [...late, ...problemsOf(cluster, [accounts, largeValues]), ...problemsOf(drawn, [departed])]
}

/** Waits up to `limitMs` for the checks to pass, and returns the problems that remain. */
async function remaining(cluster: TestCluster, limitMs: number, checks: readonly Check[]): Promise<string[]> {
  for (let ms = 0; ms < limitMs && problemsOf(cluster, checks).length > 0; ms += STEP_MS)
    await cluster.time.advance(STEP_MS)
  return problemsOf(cluster, checks)
}

function problemsOf({ nodes }: Pick<TestCluster, 'nodes'>, checks: readonly Check[]): string[] {
  return nodes.flatMap(({ nodeId, core }) => {
    const plane = core?.dataPlane
    if (core === undefined || plane === undefined) return []
    return checks.flatMap((check) => check(plane, core)).map((problem) => `at rest, ${nodeId} ${problem}`)
  })
}

function uploads({ uploadRoom }: FullDataPlane, core: NodeCore): string[] {
  return held({
    'bytes of uploads': uploadRoom.heldBytes,
    uploads: sum(core.pendingOfClients, (stream) => stream.uploads),
  })
}

function pending(plane: FullDataPlane, core: NodeCore): string[] {
  const { replicator, features } = plane
  const streams = core.pendingOfClients
  return [
    ...uploads(plane, core),
    ...held({
      'streams with queued frames': streams.filter((stream) => stream.hasQueuedFrames).length,
      'operations without a result': sum(streams, (stream) => stream.operations),
      'bytes of results': sum(streams, (stream) => stream.resultBytes),
      downloads: sum(streams, (stream) => stream.downloads),
      'staged values': replicator.stagedValues,
      'bytes staged for peers': replicator.largeValuesOut.pendingBytes,
      'bytes staged by peers': replicator.largeValuesIn.heldBytes,
      'reads that wait': replicator.reads.waiting,
      'requests for locks': features.locks.waiting,
      'copies under way': replicator.catchUp.syncs.sessionCount,
      'sessions with outcomes': replicator.operations.sessionCount,
      'bytes of outcomes': replicator.operations.heldBytes,
    }),
    ...(features.fillLeases.isEmpty ? [] : ['holds fill leases or passed values']),
  ]
}

/** Checks that a relay has exactly one tunnel for each client stream that other nodes receive through that relay. */
function tunnels(relay: NodeCore, { nodes }: TestCluster): string[] {
  const family = relay.metrics().find(({ name }) => name === 'ringcache_relay_tunnels')
  const count = (family?.samples[0]?.value ?? 0) - relay.relay.secondRelays.length
  const passed = nodes
    .flatMap(({ core }) => core?.relay.secondRelays ?? [])
    .filter((id) => id === relay.options.nodeId)
  if (passed.length > count) return [`is the second relay of ${passed.length} tunnels, but holds ${count}`]
  const streams = nodes
    .flatMap(({ core }) => (core === undefined || core === relay ? [] : core.clients()))
    .filter((stream) => stream.relay === relay.options.nodeId)
  return count === streams.length ? [] : [`holds ${count} tunnels for ${streams.length} relayed streams`]
}

/**
 * Checks that the node's memory counters match what it stores. This must hold at any time, not only when the node is
 * idle.
 */
function accounts({ engine, memory, replicator: { backlog, operations } }: FullDataPlane): string[] {
  const recordBytes = (record: number): number =>
    backlog.effectBytes(record) + (backlog.pinned(record)?.byteLength ?? 0)
  const outcomeBytes = sum(operations.all(), (one) => one.slots * SLOT_BYTES + one.payloadBytes)
  const liveBytes = sum(engine.log.liveRecords(), ({ words }) => 4 * words)
  return [
    ...differs('the engine', memory.held('engine'), engine.allocatedBytes),
    ...differs('the ring of the backlog', memory.held('backlog'), backlog.allocatedBytes),
    ...differs('the records of the backlog', backlog.heldBytes, sum(recordsOf(backlog), recordBytes)),
    ...differs('outcomes', operations.heldBytes, outcomeBytes),
    ...differs('the record log', engine.stats.liveBytes, liveBytes),
    ...engine.partitions().flatMap((partition) => {
      const bytes = sum(entriesOf(engine, partition), (entry) => engine.entryBytes(entry))
      return differs(`partition ${partition}`, engine.partitionBytes(partition), bytes)
    }),
  ]
}

/** Checks the sizes and reference counts of large values. Also detects entries that belong to no partition. */
function largeValues({ engine, replicator }: FullDataPlane): string[] {
  const entries = engine.partitions().flatMap((partition) => entriesOf(engine, partition))
  const ofRecords = recordsOf(replicator.backlog).flatMap((record) => {
    const stageId = replicator.log.stageOf(record)
    return stageId === undefined ? [] : (replicator.largeValuesOut.unsentValue(NO_NODE, stageId)?.value ?? [])
  })
  const holders: LargeValue[] = [...entries.flatMap((entry) => engine.largeValue(entry) ?? []), ...ofRecords]
  const values = new Set(holders)
  return [
    ...differs(
      'entries',
      engine.entriesBytes,
      sum(entries, (entry) => engine.entryBytes(entry)),
    ),
    ...differs(
      'large values',
      engine.stats.largeBytes,
      sum(values, (value) => value.heldBytes),
    ),
    ...held({
      'further references to large values': sum(values, (value) => value.references) - holders.length,
    }),
  ]
}

function entriesOf(engine: Engine, partition: number): EntryIndex[] {
  const entries: EntryIndex[] = []
  for (let hash = 0; hash < HASH_END;) hash = engine.collectFrom(partition, hash, entries)
  return entries
}

function recordsOf({ first, end }: { readonly first: number; readonly end: number }): number[] {
  return Array.from({ length: end - first }, (_, i) => first + i)
}

function held(counts: Readonly<Record<string, number>>): string[] {
  return Object.entries(counts).flatMap(([what, count]) => (count === 0 ? [] : [`holds ${count} ${what}`]))
}

function differs(what: string, countedBytes: number, storedBytes: number): string[] {
  return countedBytes === storedBytes
    ? []
    : [`counts ${countedBytes} bytes for ${what}, and stores ${storedBytes}`]
}

function sum<T>(all: Iterable<T>, amountOf: (one: T) => number): number {
  let total = 0
  for (const one of all) total += amountOf(one)
  return total
}
