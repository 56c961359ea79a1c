/**
 * Determines which in-sync sets may take over a partition (docs/internals/replication/failover.md, R28).
 *
 * A write is acknowledged once a majority of the in-sync set holds it, including the primary. A new set therefore holds
 * all acknowledged writes of an old set if it contains the old primary, or enough old members to intersect every
 * majority, namely `|members| − majority + 1`. A new set is *valid* if this holds for the current set and for every
 * earlier set that is not settled, because the writes of such a set may exist on no other node.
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
 * @param unsettledAndCurrent the current in-sync set, and the earlier sets that are not settled
 */
export function validInSync(
  unsettledAndCurrent: readonly UnsettledSet[],
  newSet: readonly NodeIndex[],
): boolean {
  return newSet.length > 0 && unsettledAndCurrent.every((set) => holdsAll(set, newSet))
}

/** Returns the current and unsettled in-sync sets of a partition. A new set must hold the writes of all these sets. */
export function setsToHold(partition: PartitionRecord, broken?: BrokenRules): UnsettledSet[] {
  const current: UnsettledSet = { primary: partition.primary, members: partition.inSync }
  return isRuleEnabled(broken, 'unsettled-sets') ? [...partition.unsettled, current] : [current]
}

/**
 * Returns whether no node may serve the partition. That happens if its primary was declared dead or has lost its data,
 * and no valid in-sync set has taken over.
 */
export function isBlocked(topology: Topology, partition: PartitionRecord): boolean {
  return !isUp(topology.nodes[partition.primary]?.state)
}

/**
 * Returns the in-sync set that takes over when some members are down. The surviving members are used if they certainly
 * hold all acknowledged writes. Otherwise, members of unsettled earlier sets are added, since these nodes retain their
 * data (docs/internals/replication/failover.md).
 * @returns undefined if even all these nodes together may lack acknowledged writes
 */
export function takeoverSet(
  partition: PartitionRecord,
  isNodeUp: (node: NodeIndex) => boolean,
  broken?: BrokenRules,
): readonly NodeIndex[] | undefined {
  const members = partition.inSync.filter(isNodeUp)
  // This fast path avoids allocations for partitions without unsettled sets. A node failure affects many partitions at
  // once, and nearly all of them take this path.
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

/** Whether an unsettled earlier set names the node. The node must then keep its data, and must not become a learner. */
export function isInUnsettledSet(partition: PartitionRecord, node: NodeIndex): boolean {
  return partition.unsettled.some((set) => set.primary === node || set.members.includes(node))
}

/**
 * Returns whether the live nodes may lack acknowledged writes of the partition. This can be resolved only by the return
 * of other nodes, by the current primary if it still serves, or by a `Recovered` change.
 */
export function lacksValidSet(topology: Topology, partition: PartitionRecord, broken?: BrokenRules): boolean {
  const { nodes } = topology
  // This fast path handles the usual case in which all in-sync members are up, because the function is often called for
  // every partition.
  let complete = true
  for (const node of partition.inSync) if (!isUp(nodes[node]?.state)) complete = false
  if (complete) return false
  return takeoverSet(partition, (node) => isUp(nodes[node]?.state), broken) === undefined
}
