/**
 * Tracks *kept* partitions, whose only copy is in the snapshot of a node that has stopped gracefully
 * (docs/internals/replication/recovery.md, R160).
 *
 * The node's record lists these partitions. While the node is marked as failed, they wait for it instead of starting
 * over without its data. A partition leaves the list when it starts over, with or without that snapshot, so it never
 * waits for an outdated snapshot. The node's next process inherits the list, because that process may fail before the
 * partitions serve.
 */

import type { TopologyChange } from './changes.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import { isUp, type NodeRecord, type Topology } from './topology.ts'
import { lacksValidSet } from './validity.ts'

export type KeptChange = Extract<TopologyChange, { kind: 'PartitionsKept' | 'WaitEnded' }>

/** How long partitions wait for the stopped node that has their only copy, counted from the end of its process. */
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
  if (!isUp(node.state)) return refuse(`${nodeId} does not serve`)
  const all = new Set([...kept, ...change.partitions.filter((one) => one < topology.partitions.length)])
  if (all.size === kept.length) return refuse(`${nodeId} keeps these partitions already`)
  return listing([...all].sort((a, b) => a - b))
}

/** Returns the node record with a new `kept` list. The property is omitted if the list is empty. */
export function withKept({ kept: _, ...node }: NodeRecord, kept: readonly number[]): NodeRecord {
  return kept.length === 0 ? node : { ...node, kept }
}

/** Removes the partitions that have been recovered since `before` from the `kept` lists of all nodes. */
export function withoutStartedOver(before: Topology, after: Topology): Topology {
  if (after.nodes.every(({ kept }) => kept === undefined)) return after
  const isLeft = (partition: number): boolean =>
    after.partitions[partition]?.recoveredAt === before.partitions[partition]?.recoveredAt
  return { ...after, nodes: after.nodes.map((node) => withKept(node, node.kept?.filter(isLeft) ?? [])) }
}

/** Returns the partitions in the node's `kept` list that the live nodes cannot serve. */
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
