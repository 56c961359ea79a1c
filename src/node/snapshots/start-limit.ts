/**
 * How long a node that starts waits for its snapshots to open and to load.
 *
 * If other nodes serve all partitions, it can copy them instead, and soon gives up. Otherwise its snapshots may be the
 * only copy. It then waits as long as the disk progresses, and tells the other nodes, so that they do not reset a
 * partition whose data it is still loading.
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import { LOADING, STOPPING } from '../../control/node-phases.ts'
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
const STALL_MS = 30_000
const CALL = { timeoutMs: 5000 }

/**
 * Calls `giveUp` when the node should stop waiting for its disk.
 * @param limitMs applies only if other nodes serve all partitions, or this node is already in the topology
 */
export function startLimit(limitMs: number, ports: StartLimitPorts, giveUp: () => void): Timer {
  const { scheduler, calls, plane, progress } = ports
  /** The incarnations that answered when they were last asked. */
  const running = new Set<string>()
  const announceLoading = async ({ nodeId, incarnation }: NodeRecord): Promise<void> => {
    calls.call(nodeId, LOADING, {}, CALL).catch(() => {})
    const reply = await calls.call(nodeId, STOPPING, {}, CALL).catch(() => undefined)
    // STOPPING without arguments serves as a ping. The reply of an earlier release has no incarnation to compare.
    if (reply !== undefined && (!('incarnation' in reply) || reply.incarnation === incarnation))
      running.add(incarnation)
    else running.delete(incarnation)
  }
  let seen = progress()
  let waitedMs = 0
  let stalledMs = 0
  return every(scheduler, CHECK_MS, () => {
    const dataPlane = plane()
    const { nodes = [], partitions = [] } = dataPlane?.topology ?? {}
    waitedMs += CHECK_MS
    stalledMs = progress() === seen ? stalledMs + CHECK_MS : 0
    seen = progress()
    const isServed = (node: NodeRecord | undefined): boolean =>
      node !== undefined && isUp(node.state) && running.has(node.incarnation)
    const isNeeded =
      dataPlane?.replicator.self === -1 && !partitions.every(({ primary }) => isServed(nodes[primary]))
    if (isNeeded ? stalledMs >= STALL_MS : waitedMs >= limitMs) giveUp()
    else if (dataPlane?.replicator.self === -1)
      for (const node of nodes) if (node.state !== 'gone') void announceLoading(node)
  })
}
