/**
 * Determines which in-sync sets may take over a partition (docs/internals/replication/failover.md, R28).
 *
 * A write is acknowledged once a majority of the in-sync set holds it, including the primary. A new set therefore holds
 * all acknowledged writes of an old set if it contains the old primary, or enough old members to intersect every
 * majority, namely `|members| − majority + 1`.
 *
 * A new set is *valid* if it meets this condition for the current set and for every *unsettled* set. An unsettled set
 * is a former in-sync set whose writes may not have reached any other node yet.
 */

import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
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
 * Returns whether `newSet` certainly holds all acknowledged writes, and so may become the next in-sync set.
 * @param unsettledAndCurrent the current in-sync set, and the former sets whose writes may not have reached it yet
 */
export function validInSync(
  unsettledAndCurrent: readonly UnsettledSet[],
  newSet: readonly NodeIndex[],
): boolean {
  return newSet.length > 0 && unsettledAndCurrent.every((set) => holdsAll(set, newSet))
}

/**
 * Returns the current in-sync set and the former sets that are still listed in `unsettled`. A new in-sync set must hold
 * every write that any of these sets has acknowledged.
 */
export function setsToHold(partition: PartitionRecord, broken?: BrokenRules): UnsettledSet[] {
  const current: UnsettledSet = { primary: partition.primary, members: partition.inSync }
  return isRuleEnabled(broken, 'unsettled-sets') ? [...partition.unsettled, current] : [current]
}

/**
 * Returns whether no node may serve the partition. That happens if the primary was declared dead or has lost its data,
 * and the remaining replicas could not take over because they may lack acknowledged writes.
 */
export function isBlocked(topology: Topology, partition: PartitionRecord): boolean {
  return !isUp(topology.nodes[partition.primary]?.state)
}

/**
 * Returns the in-sync set that takes over when some members are down. The surviving members are used if they certainly
 * hold all acknowledged writes. Otherwise, live members of the former in-sync sets in `unsettled` are added, since
 * these nodes still have their data (docs/internals/replication/failover.md).
 * @returns undefined if even all these nodes together may lack acknowledged writes
 */
export function takeoverSet(
  partition: PartitionRecord,
  isNodeUp: (node: NodeIndex) => boolean,
  broken?: BrokenRules,
): readonly NodeIndex[] | undefined {
  const members = partition.inSync.filter(isNodeUp)
  // This fast path avoids allocations in the usual case, in which there are no former in-sync sets to consider. Speed
  // matters because one node failure affects many partitions at once.
  if (partition.unsettled.length === 0)
    return members.length > 0 && holds(partition.primary, partition.inSync, members) ? members : undefined
  const sets = setsToHold(partition, broken)
  if (validInSync(sets, members)) return members
  const named = new Set(sets.flatMap((set) => [set.primary, ...set.members]))
  // Learners are excluded, because their data is incomplete.
  for (const { node } of partition.learners) named.delete(node)
  for (const node of partition.inSync) named.delete(node)
  const all = [...members, ...[...named].filter(isNodeUp)]
  return validInSync(sets, all) ? all : undefined
}

/**
 * Returns whether the node belongs to a former in-sync set whose writes may still be needed. Such a node must keep its
 * data, and therefore must not become a learner.
 */
export function isInUnsettledSet(partition: PartitionRecord, node: NodeIndex): boolean {
  return partition.unsettled.some((set) => set.primary === node || set.members.includes(node))
}

/**
 * Returns whether the live nodes may lack acknowledged writes of the partition. This state ends only if other replicas
 * return, if a primary that still serves repairs the in-sync set, or if a `Recovered` change accepts the loss.
 */
export function lacksValidSet(topology: Topology, partition: PartitionRecord, broken?: BrokenRules): boolean {
  const { nodes } = topology
  // Take a fast path in the usual case, in which all in-sync members are up. Speed matters because callers often check
  // every partition.
  let complete = true
  for (const node of partition.inSync) if (!isUp(nodes[node]?.state)) complete = false
  if (complete) return false
  return takeoverSet(partition, (node) => isUp(nodes[node]?.state), broken) === undefined
}
