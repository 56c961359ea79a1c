/**
 * Changes the primary and in-sync set of a partition. Each change adds the replaced set to `unsettled`, the list of
 * former sets whose writes a new primary may still need. Each change also raises the partition's epoch, so that writes
 * from before the change are never mistaken for later writes.
 */

import type { PartitionEpoch } from '../kernel/ids.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import { UNSETTLED_MAX } from './record-codec.ts'
import { isUp, type NodeIndex, type NodeRecord, type PartitionRecord, type UnsettledSet } from './topology.ts'
import { setsToHold, takeoverSet, validInSync } from './validity.ts'

/**
 * Returns the partition with a new in-sync set, in which the primary comes first.
 * @returns undefined if the partition would then have to remember more than UNSETTLED_MAX former in-sync sets
 */
export function withSet(
  partition: PartitionRecord,
  members: readonly NodeIndex[],
  primary: NodeIndex,
  broken?: BrokenRules,
): PartitionRecord | undefined {
  const replaced: UnsettledSet = { primary: partition.primary, members: partition.inSync }
  const earlier = isRuleEnabled(broken, 'unsettled-sets') ? partition.unsettled : []
  const unsettled = earlier.some((set) => isSameSet(set, replaced)) ? earlier : [...earlier, replaced]
  if (unsettled.length > UNSETTLED_MAX) return undefined
  return {
    ...partition,
    partitionEpoch: (partition.partitionEpoch + 1) as PartitionEpoch,
    primary,
    inSync: [primary, ...members.filter((member) => member !== primary)],
    learners: partition.learners.filter(({ node }) => !members.includes(node)),
    unsettled,
  }
}

/**
 * Removes the nodes that are down from all learner lists and in-sync sets.
 *
 * A new in-sync set must certainly hold all acknowledged writes, so former members that still have their data are added
 * if necessary. If even that is not enough, the set stays unchanged, so that a node that returns with its data is still
 * a member.
 * @returns the same list if nothing changes
 */
export function withoutLost(
  partitions: readonly PartitionRecord[],
  nodes: readonly NodeRecord[],
  broken?: BrokenRules,
): readonly PartitionRecord[] {
  const up = nodes.map((node) => isUp(node.state))
  const primaries = countPrimaries(partitions, nodes.length)
  let changed: PartitionRecord[] | undefined
  partitions.forEach((partition, p) => {
    const next = withoutLostIn(partition, nodes, up, primaries, broken)
    if (next === partition) return
    changed ??= partitions.slice()
    changed[p] = next
  })
  return changed ?? partitions
}

function withoutLostIn(
  partition: PartitionRecord,
  nodes: readonly NodeRecord[],
  up: readonly boolean[],
  primaries: number[],
  broken: BrokenRules | undefined,
): PartitionRecord {
  const isNodeUp = (node: NodeIndex): boolean => up[node] === true
  const learners = partition.learners.filter(({ node }) => up[node] === true)
  const kept = learners.length === partition.learners.length ? partition : { ...partition, learners }
  if (partition.inSync.every(isNodeUp)) return kept
  const members = takeoverSet(kept, isNodeUp, broken)
  if (members === undefined) return kept
  // Current in-sync members are preferred as the new primary, because they are the most up to date.
  const present = members.filter((node) => partition.inSync.includes(node))
  const candidates = present.length > 0 ? present : members
  const stays = isNodeUp(partition.primary)
  const primary = stays ? partition.primary : choosePrimary(candidates, nodes, primaries)
  const next = withSet(kept, members, primary, broken)
  if (next === undefined) return kept
  countMove(primaries, partition.primary, primary)
  return next
}

/**
 * Removes the unresponsive members `silent` from the in-sync set, along with any members that are down. Unlike
 * `withoutLost`, this function never adds former members to the set.
 * @param primaries the number of partitions of which each node is the primary, updated in place
 * @returns undefined if the remaining members may lack acknowledged writes. The set then stays unchanged until a node
 * is declared dead.
 */
export function withoutSilent(
  partition: PartitionRecord,
  nodes: readonly NodeRecord[],
  silent: readonly NodeIndex[],
  primaries: number[],
  broken?: BrokenRules,
): PartitionRecord | undefined {
  const responsive = partition.inSync.filter((node) => isUp(nodes[node]?.state) && !silent.includes(node))
  if (!validInSync(setsToHold(partition, broken), responsive)) return undefined
  const members = isRuleEnabled(broken, 'silent-leaves') ? responsive : partition.inSync
  const stays = responsive.includes(partition.primary)
  const primary = stays ? partition.primary : choosePrimary(responsive, nodes, primaries)
  const next = withSet(partition, members, primary, broken)
  if (next !== undefined) countMove(primaries, partition.primary, primary)
  return next
}

function countMove(primaries: number[], from: NodeIndex, to: NodeIndex): void {
  primaries[from] = (primaries[from] ?? 0) - 1
  primaries[to] = (primaries[to] ?? 0) + 1
}

/**
 * Chooses the member with the fewest primary roles relative to its weight, which spreads the load of a dead node.
 * Leaving nodes are chosen last.
 */
function choosePrimary(
  members: readonly NodeIndex[],
  nodes: readonly NodeRecord[],
  primaries: readonly number[],
): NodeIndex {
  let best = members[0] as NodeIndex
  let lowest = Number.POSITIVE_INFINITY
  for (const member of members) {
    const { weight, state } = nodes[member] as NodeRecord
    const load = (primaries[member] ?? 0) / weight + (state === 'leaving' ? 1e9 : 0)
    if (load >= lowest) continue
    best = member
    lowest = load
  }
  return best
}

/** How many partitions each node is primary of. */
export function countPrimaries(partitions: readonly PartitionRecord[], nodes: number): number[] {
  const counts = new Array<number>(nodes).fill(0)
  for (const { primary } of partitions) counts[primary] = (counts[primary] ?? 0) + 1
  return counts
}

function isSameSet(a: UnsettledSet, b: UnsettledSet): boolean {
  return (
    a.primary === b.primary &&
    a.members.length === b.members.length &&
    a.members.every((member) => b.members.includes(member))
  )
}
