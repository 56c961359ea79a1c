/**
 * Plans the next steps that bring the table of partitions to the placement of the ring. A move is a sequence of
 * commits. Any node may propose each step after the one before, since the record contains all the state:
 *
 * LearnerAdded → (the learner catches up) LearnerPromoted → (the primary hands over) PrimaryMoved → ReplicaRemoved
 *
 * The driver proposes the first and the last step. The two between are proposed by the primary, which derives them from
 * the record (`wantedHandover`). A replica is removed only when all wanted ones are in sync: a move never lowers the
 * number of copies.
 *
 * Repairs of missing copies come before moves, and more of them may run at a time. A pause stops only moves. A
 * partition whose members are all stopping in order is repaired before they are gone, on the handoff target that they
 * name.
 */

import type { NodeAt, TopologyChange } from '../../topology/changes.ts'
import { standIn } from '../../topology/placement/failovers.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex, type PartitionRecord, type Topology } from '../../topology/topology.ts'
import { isBlocked, isKept } from '../../topology/validity.ts'
import type { HandoffTarget } from '../node-phases.ts'

/** With more partitions, proportionally more are moved at a time, so that a rebalance needs no more commits. */
const PARTITIONS = 1024

/** The limits for a cluster of up to PARTITIONS partitions. They grow in proportion beyond that. */
export interface TransferLimits {
  /** Partitions that a node receives, and a primary sends, at one time for moves. */
  readonly movesPerNodeMax: number
  /** The corresponding limit for repairs, which replace missing copies. */
  readonly repairsPerNodeMax: number
}

/** The nodes that stop in order while the cluster goes on, and the handoff targets of their partitions. */
export interface Stops {
  readonly nodes: readonly NodeIndex[]
  readonly handoffTargets: readonly HandoffTarget[]
}

export const NO_STOPS: Stops = { nodes: [], handoffTargets: [] }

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
  { nodes: stopping, handoffTargets }: Stops = NO_STOPS,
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

  const dropped: Extract<TopologyChange, { kind: 'LearnerDropped' }>['learners'][number][] = []
  const removed: NodeAt[] = []
  const lacks: MissingReplica[] = []
  topology.partitions.forEach((record, partition) => {
    const hasStoppingMember = stopping.length > 0 && record.inSync.some((node) => stopping.includes(node))
    const places = hasStoppingMember
      ? withHandoffTarget(record, wanted[partition] ?? [], eligible, handoffTargetOf.get(partition))
      : (wanted[partition] ?? [])
    // Fast path: nearly all partitions are in place nearly always.
    if (isAsWanted(record, places) || isBlocked(topology, record)) return
    const at = { partition, partitionEpoch: record.partitionEpoch }
    for (const { node, session } of record.learners)
      if (!places.includes(node)) dropped.push({ ...at, node, session })
    const copies = record.inSync.filter((node) => isUp(topology.nodes[node]?.state)).length
    for (const node of places) {
      // A primary that is about to be replaced copies nothing.
      if (eligible[node] !== true || reachable[record.primary] !== true) continue
      if (record.inSync.includes(node) || record.learners.some((learner) => learner.node === node)) continue
      if (isKept(record, node)) continue
      lacks.push({
        partition,
        node,
        copies,
        isRepair: copies < places.length || handoffTargetOf.get(partition) === node,
      })
    }
    for (const node of superfluous(topology, record, places)) removed.push({ ...at, node })
  })

  const scale = Math.max(1, topology.partitions.length / PARTITIONS)
  // Partitions with the fewest copies come first.
  lacks.sort((a, b) => Number(b.isRepair) - Number(a.isRepair) || a.copies - b.copies)
  const added: NodeAt[] = []
  for (const { partition, node, isRepair } of lacks) {
    if (topology.ring.paused && !isRepair) continue
    const { partitionEpoch, primary } = topology.partitions[partition] as PartitionRecord
    const most = scale * (isRepair ? limits.repairsPerNodeMax : limits.movesPerNodeMax)
    if ((incoming[node] ?? 0) >= most || (outgoing[primary] ?? 0) >= most) continue
    incoming[node] = (incoming[node] ?? 0) + 1
    outgoing[primary] = (outgoing[primary] ?? 0) + 1
    added.push({ partition, partitionEpoch, node })
  }

  const changes: TopologyChange[] = []
  if (dropped.length > 0) changes.push({ kind: 'LearnerDropped', learners: dropped })
  if (added.length > 0) changes.push({ kind: 'LearnerAdded', learners: added })
  if (removed.length > 0) changes.push({ kind: 'ReplicaRemoved', replicas: removed })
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
function isAsWanted({ inSync, learners }: PartitionRecord, places: readonly NodeIndex[]): boolean {
  if (learners.length > 0 || inSync.length !== places.length) return false
  for (const node of places) if (!inSync.includes(node)) return false
  return true
}

/** Members that are no longer wanted, once all wanted ones are in sync. */
function superfluous(
  topology: Topology,
  { primary, inSync, unsettled }: PartitionRecord,
  places: readonly NodeIndex[],
): NodeIndex[] {
  if (unsettled.length > 0 || places.length === 0) return []
  if (!places.every((node) => inSync.includes(node) && isUp(topology.nodes[node]?.state))) return []
  return inSync.filter((node) => node !== primary && !places.includes(node))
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
  const places = wanted[partition]
  if (record === undefined || places === undefined) return undefined
  const { primary, inSync, learners, unsettled } = record
  // The handover waits for learners, because their copies would have to start again under another primary.
  if (unsettled.length > 0 || learners.length > 0 || places[0] === primary) return undefined
  const eligible = places.filter((node) => inSync.includes(node) && topology.nodes[node]?.state === 'active')
  const [first] = eligible
  if (first === undefined) return undefined
  const mustGo = !places.includes(primary)
  if (mustGo) return places.every((node) => inSync.includes(node)) ? first : undefined
  // A failover that an operator asked for waits neither for the node that the ring wants nor for the end of a pause.
  const other = standIn(topology, primary, eligible)
  if (other !== undefined) return first === places[0] ? first : other
  // For balance alone, the only target is the node that the ring wants.
  return first === places[0] && !topology.ring.paused ? first : undefined
}
