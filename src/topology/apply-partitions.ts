/**
 * Applies changes to the replicas, in-sync sets and primaries of individual partitions
 * (docs/internals/replication/topology.md, "Changes").
 */

import type { Epoch, PartitionEpoch } from '../kernel/ids.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import { withAbandoned } from './abandoned-ranges.ts'
import type { NodeAt, PartitionAt, TopologyChange } from './changes.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import { countPrimaries, withoutSilent, withSet } from './set-change.ts'
import { isUp, type LearnerRecord, type NodeIndex, type PartitionRecord, type Topology } from './topology.ts'
import { isInUnsettledSet, lacksValidSet, setsToHold, validInSync } from './validity.ts'

export type SetChange = Extract<
  TopologyChange,
  {
    kind:
      | 'LearnerAdded'
      | 'LearnerDropped'
      | 'LearnerPromoted'
      | 'InSyncShrunk'
      | 'SilentRemoved'
      | 'PrimaryMoved'
      | 'ReplicaRemoved'
      | 'Settled'
      | 'Recovered'
  }
>

/** Applies a change to one partition. Returns undefined if the partition does not meet the change's preconditions. */
type Change<Item> = (partition: PartitionRecord, items: readonly Item[]) => PartitionRecord | undefined

export function applyToPartitions(
  topology: Topology,
  transform: SetChange,
  broken?: BrokenRules,
): ChangeOutcome {
  const { nodes } = topology
  const isActive = (node: NodeIndex): boolean => nodes[node]?.state === 'active'
  const isServing = (node: NodeIndex): boolean => isUp(nodes[node]?.state)
  const isSettled = (partition: PartitionRecord): boolean =>
    partition.unsettled.length === 0 || !isRuleEnabled(broken, 'unsettled-sets')

  switch (transform.kind) {
    case 'LearnerAdded': {
      // `session` identifies this attempt to copy data to the learners. The topology epoch that this commit creates
      // serves as the id.
      const session = (topology.epoch + 1) as Epoch
      return changeEachPartition(topology, transform.learners, (partition, items) => {
        const added = items.map(({ node }): LearnerRecord => ({ node, session }))
        const held = [...partition.inSync, ...partition.learners.map(({ node }) => node)]
        if (added.some(({ node }) => held.includes(node) || !isActive(node))) return undefined
        // A node cannot become a learner while it belongs to a former in-sync set that is still listed in `unsettled`.
        // A learner discards its data, and a new primary may still need that data.
        if (added.some(({ node }) => isInUnsettledSet(partition, node))) return undefined
        if (hasDuplicates(added.map(({ node }) => node))) return undefined
        return { ...partition, learners: [...partition.learners, ...added] }
      })
    }
    case 'LearnerDropped':
      return changeEachPartition(topology, transform.learners, (partition, items) => {
        if (!items.every((item) => isLearner(partition, item))) return undefined
        const learners = partition.learners.filter(({ node }) => !items.some((item) => item.node === node))
        return { ...partition, learners }
      })
    case 'LearnerPromoted': {
      const anySession = !isRuleEnabled(broken, 'learner-session')
      return changeEachPartition(topology, transform.learners, (partition, items) => {
        const known = items.every(
          (item) =>
            isLearner(partition, item) ||
            (anySession && partition.learners.some(({ node }) => node === item.node)),
        )
        const promoted = items.map(({ node }) => node)
        if (!known || hasDuplicates(promoted) || !isSettled(partition)) return undefined
        return withSet(partition, [...partition.inSync, ...promoted], partition.primary, broken)
      })
    }
    case 'InSyncShrunk':
      return changeEachPartition(topology, transform.members, (partition, items) => {
        const { primary, inSync } = partition
        const leave = items.map(({ node }) => node)
        if (leave.includes(primary) || !leave.every((node) => inSync.includes(node)) || !isServing(primary))
          return undefined
        const members = inSync.filter((node) => !leave.includes(node))
        // `unsettled` lists the former in-sync sets whose writes must be preserved. Record the current primary as the
        // holder of these writes. This is safe because only a serving primary proposes this change, and a serving
        // primary has all acknowledged writes.
        const unsettled = partition.unsettled.map((set) => ({ ...set, primary }))
        const rebased = { ...partition, unsettled }
        if (!validInSync(setsToHold(rebased, broken), members)) return undefined
        return withSet(rebased, members, primary, broken)
      })
    case 'SilentRemoved': {
      const primaries = countPrimaries(topology.partitions, nodes.length)
      const isFenced = isRuleEnabled(broken, 'silent-names-epoch')
      const members = isFenced ? transform.members : currentPrimariesOf(topology, transform.members)
      return changeEachPartition(topology, members, (partition, items) => {
        const leave = items.map(({ node }) => node)
        if (!leave.every((node) => partition.inSync.includes(node))) return undefined
        return withoutSilent(partition, nodes, leave, primaries, broken)
      })
    }
    case 'PrimaryMoved':
      return changeEachPartition(topology, transform.moves, (partition, items) => {
        const to = items[0]?.node as NodeIndex
        const { inSync, primary } = partition
        if (items.length > 1 || to === primary || !inSync.includes(to) || !isServing(to)) return undefined
        // The primary may move even while the previous change of the in-sync set is unconfirmed (`unsettled` is not
        // empty), unlike in other changes. This is safe because the members stay the same, and the new primary first
        // receives all their writes. Failover needs this exception: a new primary that cannot fetch the longest log
        // hands its role to the node with that log.
        return validInSync(setsToHold(partition, broken), inSync)
          ? withSet(partition, inSync, to, broken)
          : undefined
      })
    case 'ReplicaRemoved':
      return changeEachPartition(topology, transform.replicas, (partition, items) => {
        const { inSync, primary } = partition
        const leave = items.map(({ node }) => node)
        if (leave.includes(primary) || !leave.every((node) => inSync.includes(node))) return undefined
        const members = inSync.filter((node) => !leave.includes(node))
        return isSettled(partition) ? withSet(partition, members, primary, broken) : undefined
      })
    case 'Settled':
      return changeEachPartition(topology, transform.partitions, (partition) =>
        partition.unsettled.length === 0 ? undefined : { ...partition, unsettled: [] },
      )
    case 'Recovered':
      return changeEachPartition(topology, transform.partitions, (partition, items) => {
        const node = items[0]?.node as NodeIndex
        const { inSync, primary } = partition
        if (items.length > 1 || !isServing(node) || !lacksValidSet(topology, partition, broken))
          return undefined
        // Recovery on another node is refused while the primary is up. The primary may have returned since the
        // proposal, with data that no other node has.
        if (node !== primary && isServing(primary)) return undefined
        // Recovery on a node outside the in-sync set is refused while a member is up, because that member has more
        // data.
        if (!inSync.includes(node) && inSync.some(isServing)) return undefined
        const partitionEpoch = (partition.partitionEpoch + 1) as PartitionEpoch
        const next = {
          ...partition,
          partitionEpoch,
          primary: node,
          inSync: [node],
          learners: [],
          unsettled: [],
          recoveredAt: partitionEpoch,
        }
        const from = items[0]?.from
        return from === undefined ? next : withAbandoned(next, from, topology.partitions.length)
      })
  }
}

/** Groups `items` by partition, and calls `change` once for each partition that still has the expected epoch. */
function changeEachPartition<Item extends PartitionAt>(
  topology: Topology,
  items: readonly Item[],
  change: Change<Item>,
): ChangeOutcome {
  const byPartition = new Map<number, Item[]>()
  for (const item of items) {
    byPartition.getOrInsert(item.partition, []).push(item)
  }
  const partitions = topology.partitions.slice()
  let applied = 0
  for (const [p, list] of byPartition) {
    const partition = partitions[p]
    if (partition === undefined || list.some((item) => item.partitionEpoch !== partition.partitionEpoch))
      continue
    const next = change(partition, list)
    if (next === undefined) continue
    partitions[p] = next
    applied++
  }
  if (applied === 0) return refuse('no partition is in the state that the change expects')
  return { ...topology, partitions }
}

/**
 * Makes each item refer to its partition's current primary and epoch, so that even an outdated change applies. This
 * deliberate bug is used only by tests that disable the rule `silent-names-epoch`.
 */
function currentPrimariesOf({ partitions }: Topology, items: readonly NodeAt[]): NodeAt[] {
  return items.flatMap(({ partition }) => {
    const record = partitions[partition]
    return record === undefined
      ? []
      : [{ partition, partitionEpoch: record.partitionEpoch, node: record.primary }]
  })
}

function isLearner(partition: PartitionRecord, { node, session }: LearnerRecord): boolean {
  return partition.learners.some((learner) => learner.node === node && learner.session === session)
}

function hasDuplicates(nodes: readonly NodeIndex[]): boolean {
  return new Set(nodes).size < nodes.length
}
