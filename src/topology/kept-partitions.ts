/**
 * Tracks *kept* partitions, whose only copy is in the snapshot of a node that has stopped gracefully
 * (docs/internals/replication/recovery.md, R160).
 *
 * The node's record lists these partitions. While the node is marked as failed, the partitions wait for its return
 * instead of restarting without their data. Once a partition restarts, with or without the snapshot, it is removed from
 * the list, so that it never waits for an outdated snapshot. The node's next process inherits the list, because that
 * process may fail before the partitions are served again.
 *
 * After a stop of all nodes, the coordinator also lists partitions for a node that has not returned yet (R179).
 */

import type { TopologyChange } from './changes.ts'
import { isSupported } from './feature-levels/features.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import { isUp, type NodeRecord, type Topology } from './topology.ts'
import { lacksValidSet } from './validity.ts'

export type KeptChange = Extract<TopologyChange, { kind: 'PartitionsKept' | 'WaitEnded' }>

/**
 * How long partitions wait for a stopped node that holds their only copy. The wait begins when the node's process ends.
 */
export const KEPT_WAIT_MS: number = 300_000

export function applyToKept(topology: Topology, change: KeptChange): ChangeOutcome {
  const { nodeId, incarnation } = change.process
  const node = topology.nodes.find((one) => one.nodeId === nodeId && one.incarnation === incarnation)
  if (node === undefined || node.state === 'gone')
    return refuse(`${nodeId} is not a member under incarnation ${incarnation}`)
  const { kept = [] } = node
  const listing = (partitions: readonly number[]): Topology => ({
    ...topology,
    nodes: topology.nodes.map((one) => (one === node ? withKept(node, partitions) : one)),
  })
  if (change.kind === 'WaitEnded')
    return node.state === 'failed' && kept.length > 0 ? listing([]) : refuse(`nothing waits for ${nodeId}`)
  const isLate = !isUp(node.state)
  if (isLate && !isSupported(topology, 'keepAfterLoss')) return refuse(`${nodeId} does not serve`)
  const added = change.partitions.filter((partition) => {
    const record = topology.partitions[partition]
    return record !== undefined && (!isLate || lacksValidSet(topology, record))
  })
  const all = new Set([...kept, ...added])
  if (all.size === kept.length) return refuse(`${nodeId} keeps these partitions already`)
  return listing([...all].sort((a, b) => a - b))
}

/** Returns the node record with a new `kept` list. The property is omitted if the list is empty. */
export function withKept({ kept: _, ...node }: NodeRecord, kept: readonly number[]): NodeRecord {
  return kept.length === 0 ? node : { ...node, kept }
}

/**
 * Removes the partitions that were recovered between `before` and `after` from every node's `kept` list, so that they
 * no longer wait for a stopped node to return.
 */
export function withoutStartedOver(before: Topology, after: Topology): Topology {
  if (after.nodes.every(({ kept }) => kept === undefined)) return after
  const isLeft = (partition: number): boolean =>
    after.partitions[partition]?.recoveredAt === before.partitions[partition]?.recoveredAt
  return { ...after, nodes: after.nodes.map((node) => withKept(node, node.kept?.filter(isLeft) ?? [])) }
}

/**
 * Returns the partitions whose only copy was on this node when it stopped (`kept`), and that no live node can serve.
 */
export function unservedOf(topology: Topology, { kept = [] }: NodeRecord): number[] {
  return kept.filter((partition) => {
    const record = topology.partitions[partition]
    return record !== undefined && lacksValidSet(topology, record)
  })
}

/** The partitions that wait for the return of this node. */
export function waitingFor(topology: Topology, node: NodeRecord): number[] {
  return node.state === 'failed' ? unservedOf(topology, node) : []
}
