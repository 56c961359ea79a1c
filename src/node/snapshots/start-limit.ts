/**
 * Limits how long a starting node waits for its snapshots to open and to load.
 *
 * If other nodes serve all partitions, the starting node gives up soon, because it can copy the data from them.
 * Otherwise its snapshots may be the only copy, so it waits as long as the disk makes progress. It announces that it is
 * loading, so that the other nodes do not restart a partition without its data.
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import { LOADING_TOPIC, STOPPING_TOPIC } from '../../control/node-phases.ts'
import { every, type Scheduler, type Timer } from '../../kernel/scheduler.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { isUp, type NodeRecord } from '../../topology/topology.ts'

export interface StartLimitPorts {
  readonly scheduler: Scheduler
  readonly calls: Pick<NodeCalls, 'call'>
  plane(): DataPlane | undefined
  /** Changes whenever the disk has completed an access. */
  progress(): number
}

const CHECK_MS = 2000
const STALL_LIMIT_MS = 30_000
const CALL_OPTIONS = { timeoutMs: 5000 }

/**
 * Calls `giveUp` when the node should stop waiting for its disk.
 * @param limitMs applies only if other nodes serve all partitions, or this node is already in the topology
 */
export function watchStartupDisk(limitMs: number, ports: StartLimitPorts, giveUp: () => void): Timer {
  const { scheduler, calls, plane, progress } = ports
  /** The incarnations that answered when they were last asked. */
  const runningIncarnations = new Set<string>()
  const announceLoading = async ({ nodeId, incarnation }: NodeRecord): Promise<void> => {
    calls.call(nodeId, LOADING_TOPIC, {}, CALL_OPTIONS).catch(() => {})
    const reply = await calls.call(nodeId, STOPPING_TOPIC, {}, CALL_OPTIONS).catch(() => undefined)
    // STOPPING without arguments serves as a ping.
    if (reply?.incarnation === incarnation) runningIncarnations.add(incarnation)
    else runningIncarnations.delete(incarnation)
  }
  let lastProgress = progress()
  let waitedMs = 0
  let stalledMs = 0
  return every(scheduler, CHECK_MS, () => {
    const dataPlane = plane()
    const { nodes = [], partitions = [] } = dataPlane?.topology ?? {}
    waitedMs += CHECK_MS
    stalledMs = progress() === lastProgress ? stalledMs + CHECK_MS : 0
    lastProgress = progress()
    const isRunning = (node: NodeRecord | undefined): boolean =>
      node !== undefined && isUp(node.state) && runningIncarnations.has(node.incarnation)
    const mayHoldOnlyCopy =
      dataPlane?.replicator.self === -1 && !partitions.every(({ primary }) => isRunning(nodes[primary]))
    if (mayHoldOnlyCopy ? stalledMs >= STALL_LIMIT_MS : waitedMs >= limitMs) giveUp()
    else if (dataPlane?.replicator.self === -1)
      for (const node of nodes) if (node.state !== 'gone') void announceLoading(node)
  })
}
