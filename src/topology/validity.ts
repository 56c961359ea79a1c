/**
 * Determines which in-sync sets may take over (docs/internals/replication.md, R28).
 *
 * A write is acknowledged once a majority of the set holds it, including the primary. So a new set holds all
 * acknowledged writes of an old one if it contains the old primary, or so many old members that every majority includes
 * one of them: `|members| − majority + 1`. This must be true for the current set and for each earlier one that is not
 * settled, since no other node may hold the writes that it acknowledged.
 */

import { type BrokenRules, keeps } from '../kernel/rule-switch.ts'
import {
  isUp,
  majorityOf,
  type NodeIndex,
  type PartitionRecord,
  type Topology,
  type UnsettledSet,
} from './topology.ts'

/** Whether `members` together certainly hold every write that `set` may have acknowledged. */
function holdsAll(set: UnsettledSet, members: readonly NodeIndex[]): boolean {
  return holds(set.primary, set.members, members)
}

function holds(primary: NodeIndex, set: readonly NodeIndex[], members: readonly NodeIndex[]): boolean {
  if (members.includes(primary)) return true
  let held = 0
  for (const member of set) if (members.includes(member)) held++
  return held >= set.length - majorityOf(set.length) + 1
}

/**
 * Whether `newSet` may be the next in-sync set.
 * @param unsettledAndCurrent the earlier sets that are not settled, and the current one
 */
export function validInSync(
  unsettledAndCurrent: readonly UnsettledSet[],
  newSet: readonly NodeIndex[],
): boolean {
  return newSet.length > 0 && unsettledAndCurrent.every((set) => holdsAll(set, newSet))
}

/** The sets whose writes a new in-sync set of this partition must hold. */
export function setsToHold(partition: PartitionRecord, broken?: BrokenRules): UnsettledSet[] {
  const current: UnsettledSet = { primary: partition.primary, members: partition.inSync }
  return keeps(broken, 'unsettled-sets') ? [...partition.unsettled, current] : [current]
}

/**
 * Whether no node may serve the partition: its primary is declared dead or has lost its memory, and no valid set has
 * replaced it.
 */
export function isBlocked(topology: Topology, partition: PartitionRecord): boolean {
  return !isUp(topology.nodes[partition.primary]?.state)
}

/**
 * The set that takes over without the nodes that are not up: the remaining in-sync members if they are a valid set.
 * Otherwise members of unsettled earlier sets are added, since such a process keeps the data it had
 * (docs/internals/replication.md, "Failover").
 * @returns undefined if even all of them together may lack acknowledged writes
 */
export function takeoverSet(
  partition: PartitionRecord,
  isNodeUp: (node: NodeIndex) => boolean,
  broken?: BrokenRules,
): readonly NodeIndex[] | undefined {
  const members = partition.inSync.filter(isNodeUp)
  // A failure affects all partitions of a node at once, and nearly all are settled. This path allocates no lists for
  // them.
  if (partition.unsettled.length === 0)
    return members.length > 0 && holds(partition.primary, partition.inSync, members) ? members : undefined
  const sets = setsToHold(partition, broken)
  if (validInSync(sets, members)) return members
  const named = new Set(sets.flatMap((set) => [set.primary, ...set.members]))
  // The data of a learner is incomplete.
  for (const { node } of partition.learners) named.delete(node)
  for (const node of partition.inSync) named.delete(node)
  const all = [...members, ...[...named].filter(isNodeUp)]
  return validInSync(sets, all) ? all : undefined
}

/** Whether an unsettled earlier set names the node. The node must then keep its data, and must not become a learner. */
export function isKept(partition: PartitionRecord, node: NodeIndex): boolean {
  return partition.unsettled.some((set) => set.primary === node || set.members.includes(node))
}

/**
 * Whether the nodes that are up may lack acknowledged writes. Then only the return of other nodes, the current primary
 * if it serves, or Recovered can help.
 */
export function lacksValidSet(topology: Topology, partition: PartitionRecord, broken?: BrokenRules): boolean {
  const { nodes } = topology
  // Fast path: this is called often for all partitions, and nearly all are complete.
  let complete = true
  for (const node of partition.inSync) if (!isUp(nodes[node]?.state)) complete = false
  if (complete) return false
  return takeoverSet(partition, (node) => isUp(nodes[node]?.state), broken) === undefined
}
