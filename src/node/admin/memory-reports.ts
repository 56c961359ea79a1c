/** Asks the nodes how much memory they have for entries and how much they use, for `cluster check`. */

import type { NodeCalls, Topic } from '../../control/node-calls.ts'
import { CacheError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import { isUp, type NodeIndex, type Topology } from '../../topology/topology.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { type RegionFill, regionFillsOf } from './region-fill.ts'

/** All sizes are bytes of entries, counted in the same way as for the size limits of regions. */
export interface MemoryReport {
  /** The capacity for entries that remains when the backlog (the log records held for followers) is full. */
  readonly roomBytes: number
  readonly heldBytes: number
  /** The part of `heldBytes` in partitions of which the node is primary. */
  readonly primaryBytes: number
  readonly regions: readonly RegionFill[]
}

const isFill = is.recordOf({
  regionId: is.count,
  bytes: is.number,
  entries: is.number,
  isEvicting: is.flag,
  hashTag: is.optional(is.text),
})
const MEMORY_TOPIC: Topic<object, MemoryReport> = {
  name: 'memory',
  request: {},
  reply: {
    roomBytes: is.integer,
    heldBytes: is.integer,
    primaryBytes: is.integer,
    regions: is.listOf(isFill),
  },
}
const TIMEOUT_MS = 1000

export function memoryReportsModule(node: NodeContext): NodeModule {
  return {
    start: () => node.control.calls.serve(MEMORY_TOPIC, async () => reportOf(node)),
    metrics(families) {
      const replicator = node.dataPlane?.replicator
      if (replicator === undefined) return
      const { heldBytes, roomBytes } = replicator.room.measure(replicator.backlog.bytesMax)
      families.set('ringcache_entry_memory_bytes', heldBytes, { kind: 'held' })
      families.set('ringcache_entry_memory_bytes', roomBytes, { kind: 'room' })
    },
  }
}

function reportOf({ dataPlane }: NodeContext): MemoryReport {
  if (dataPlane === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
  const { engine, replicator } = dataPlane
  const { heldBytes, roomBytes } = replicator.room.measure(replicator.backlog.bytesMax)
  const primaryBytes = replicator.primaries.reduce(
    (sum, one) => sum + engine.partitionBytes(one.partition),
    0,
  )
  return { roomBytes, heldBytes, primaryBytes, regions: regionFillsOf(dataPlane) }
}

/** Returns the reports of the nodes that answer in time. Other checks report the nodes that do not answer. */
export async function gatherMemoryReports(
  calls: NodeCalls,
  topology: Topology,
): Promise<ReadonlyMap<NodeIndex, MemoryReport>> {
  const reports = new Map<NodeIndex, MemoryReport>()
  const fetchReport = async (nodeId: string, node: NodeIndex): Promise<void> => {
    reports.set(node, await calls.call(nodeId, MEMORY_TOPIC, {}, { timeoutMs: TIMEOUT_MS }))
  }
  await Promise.allSettled(
    topology.nodes.flatMap(({ nodeId, state }, node) => (isUp(state) ? [fetchReport(nodeId, node)] : [])),
  )
  return reports
}
