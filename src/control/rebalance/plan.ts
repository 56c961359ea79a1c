/**
 * Plans the next steps that move the replicas of partitions to the nodes on which the ring places them. A move is a
 * sequence of topology commits. The topology record holds all its state, so any node can work out the next step:
 *
 * LearnerAdded → (the learner catches up) LearnerPromoted → (the primary hands over) PrimaryMoved → ReplicaRemoved
 *
 * The coordinator (rebalance-driver.ts) proposes the first and the last step, and the partition's primary proposes the
 * other two. A replica is removed only when all wanted replicas are in sync, so a move never lowers the number of
 * copies.
 *
 * Repairs of missing copies come before moves, and more repairs may run at a time. Pausing the rebalance stops only
 * moves. If all replicas of a partition are on nodes that are shutting down, the partition is copied, like a repair, to
 * the node that has agreed to take it (the handoff target).
 */

import type { NodeAt, TopologyChange } from '../../topology/changes.ts'
import { failoverTarget } from '../../topology/placement/failovers.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex, type PartitionRecord, type Topology } from '../../topology/topology.ts'
import { isBlocked, isInUnsettledSet } from '../../topology/validity.ts'
import type { HandoffTarget } from '../node-phases.ts'

/** Above this many partitions, the transfer limits grow in proportion, so that the number of commits does not. */
const BASE_PARTITION_COUNT = 1024

/** The limits for a cluster of up to BASE_PARTITION_COUNT partitions. */
export interface TransferLimits {
  /** The most partitions that one node may receive at a time for moves. The same limit applies to sending. */
  readonly movesPerNodeMax: number
  /** The corresponding limit for repairs, which replace missing copies. */
  readonly repairsPerNodeMax: number
}

/** The nodes that are shutting down while the cluster goes on, and the handoff targets of their partitions. */
export interface StoppingNodes {
  readonly nodes: readonly NodeIndex[]
  readonly handoffTargets: readonly HandoffTarget[]
}

export const NO_STOPS: StoppingNodes = { nodes: [], handoffTargets: [] }

/** A partition that lacks a replica. */
interface MissingReplica {
  readonly partition: number
  readonly node: NodeIndex
  /** Copies in sync on nodes that are up. */
  readonly copies: number
  readonly isRepair: boolean
}

/**
 * The next changes.
 * @param isReachable whether a node is alive, so that it can catch up as a learner
 */
export function nextMoves(
  topology: Topology,
  limits: TransferLimits,
  isReachable: (node: NodeIndex) => boolean,
  { nodes: stopping, handoffTargets }: StoppingNodes = NO_STOPS,
): TopologyChange[] {
  const wanted = wantedPlacement(topology)
  // Computed once per node, since there are many partitions.
  const reachable = topology.nodes.map((_, node) => isReachable(node))
  const eligible = topology.nodes.map(
    ({ state }, node) => state === 'active' && reachable[node] === true && !stopping.includes(node),
  )
  const handoffTargetOf = new Map(handoffTargets.filter(([, node]) => eligible[node]))
  const incoming = topology.nodes.map(() => 0)
  const outgoing = topology.nodes.map(() => 0)
  for (const { primary, learners } of topology.partitions) {
    for (const { node } of learners) {
      incoming[node] = (incoming[node] ?? 0) + 1
      outgoing[primary] = (outgoing[primary] ?? 0) + 1
    }
  }

  const droppedLearners: Extract<TopologyChange, { kind: 'LearnerDropped' }>['learners'][number][] = []
  const removedReplicas: NodeAt[] = []
  const missingReplicas: MissingReplica[] = []
  topology.partitions.forEach((record, partition) => {
    const hasStoppingMember = stopping.length > 0 && record.inSync.some((node) => stopping.includes(node))
    const wantedNodes = hasStoppingMember
      ? withHandoffTarget(record, wanted[partition] ?? [], eligible, handoffTargetOf.get(partition))
      : (wanted[partition] ?? [])
    // Fast path: nearly all partitions are in place nearly always.
    if (isAsWanted(record, wantedNodes) || isBlocked(topology, record)) return
    const partitionRef = { partition, partitionEpoch: record.partitionEpoch }
    for (const { node, session } of record.learners)
      if (!wantedNodes.includes(node)) droppedLearners.push({ ...partitionRef, node, session })
    const copies = record.inSync.filter((node) => isUp(topology.nodes[node]?.state)).length
    for (const node of wantedNodes) {
      // Add no learner while the primary is unreachable, because the learner would have to copy from it.
      if (eligible[node] !== true || reachable[record.primary] !== true) continue
      if (record.inSync.includes(node) || record.learners.some((learner) => learner.node === node)) continue
      if (isInUnsettledSet(record, node)) continue
      missingReplicas.push({
        partition,
        node,
        copies,
        isRepair: copies < wantedNodes.length || handoffTargetOf.get(partition) === node,
      })
    }
    for (const node of surplusReplicas(topology, record, wantedNodes))
      removedReplicas.push({ ...partitionRef, node })
  })

  const scale = Math.max(1, topology.partitions.length / BASE_PARTITION_COUNT)
  // Partitions with the fewest copies come first.
  missingReplicas.sort((a, b) => Number(b.isRepair) - Number(a.isRepair) || a.copies - b.copies)
  const addedLearners: NodeAt[] = []
  for (const { partition, node, isRepair } of missingReplicas) {
    if (topology.ring.paused && !isRepair) continue
    const { partitionEpoch, primary } = topology.partitions[partition] as PartitionRecord
    const transfersMax = scale * (isRepair ? limits.repairsPerNodeMax : limits.movesPerNodeMax)
    if ((incoming[node] ?? 0) >= transfersMax || (outgoing[primary] ?? 0) >= transfersMax) continue
    incoming[node] = (incoming[node] ?? 0) + 1
    outgoing[primary] = (outgoing[primary] ?? 0) + 1
    addedLearners.push({ partition, partitionEpoch, node })
  }

  const changes: TopologyChange[] = []
  if (droppedLearners.length > 0) changes.push({ kind: 'LearnerDropped', learners: droppedLearners })
  if (addedLearners.length > 0) changes.push({ kind: 'LearnerAdded', learners: addedLearners })
  if (removedReplicas.length > 0) changes.push({ kind: 'ReplicaRemoved', replicas: removedReplicas })
  return changes
}

/**
 * The nodes that should hold a partition while a member stops: the wanted nodes and the replicas that stay. If no
 * replica stays, the handoff target is added.
 */
function withHandoffTarget(
  { inSync, learners }: PartitionRecord,
  wanted: readonly NodeIndex[],
  eligible: readonly boolean[],
  handoffTarget: NodeIndex | undefined,
): readonly NodeIndex[] {
  const staying = [...inSync, ...learners.map(({ node }) => node)].filter((node) => eligible[node])
  if (staying.length === 0 && handoffTarget !== undefined) staying.push(handoffTarget)
  return [...new Set([...wanted, ...staying])]
}

/** Whether exactly the wanted nodes hold the partition, and all are in sync. */
function isAsWanted({ inSync, learners }: PartitionRecord, wantedNodes: readonly NodeIndex[]): boolean {
  if (learners.length > 0 || inSync.length !== wantedNodes.length) return false
  for (const node of wantedNodes) if (!inSync.includes(node)) return false
  return true
}

/** Members that are no longer wanted, once all wanted ones are in sync. */
function surplusReplicas(
  topology: Topology,
  { primary, inSync, unsettled }: PartitionRecord,
  wantedNodes: readonly NodeIndex[],
): NodeIndex[] {
  if (unsettled.length > 0 || wantedNodes.length === 0) return []
  if (!wantedNodes.every((node) => inSync.includes(node) && isUp(topology.nodes[node]?.state))) return []
  return inSync.filter((node) => node !== primary && !wantedNodes.includes(node))
}

/**
 * The node to which the primary of a partition should hand over now. Undefined if it should keep the role. The primary
 * itself calls this, blocks writes and proposes PrimaryMoved.
 */
export function wantedHandover(
  topology: Topology,
  partition: number,
  wanted: readonly (readonly NodeIndex[])[] = wantedPlacement(topology),
): NodeIndex | undefined {
  const record = topology.partitions[partition]
  const wantedNodes = wanted[partition]
  if (record === undefined || wantedNodes === undefined) return undefined
  const { primary, inSync, learners, unsettled } = record
  // The handover waits for learners, because their copies would have to start again under another primary.
  if (unsettled.length > 0 || learners.length > 0 || wantedNodes[0] === primary) return undefined
  const eligible = wantedNodes.filter(
    (node) => inSync.includes(node) && topology.nodes[node]?.state === 'active',
  )
  const [first] = eligible
  if (first === undefined) return undefined
  const isPrimaryUnwanted = !wantedNodes.includes(primary)
  if (isPrimaryUnwanted) return wantedNodes.every((node) => inSync.includes(node)) ? first : undefined
  // If an operator has asked for a failover, hand over at once, even if the ring's preferred primary is not in sync or
  // the rebalance is paused.
  const target = failoverTarget(topology, primary, eligible)
  if (target !== undefined) return first === wantedNodes[0] ? first : target
  // For balance alone, the only target is the node that the ring wants.
  return first === wantedNodes[0] && !topology.ring.paused ? first : undefined
}
