/**
 * Reports the problems of a cluster, and whether any one node may stop now.
 *
 * A cluster is safe if all nodes are up, the voters keep a majority without any one of them, and every partition is
 * healthy. A healthy partition has all its copies (at least two) in sync, and no change of its replicas is under way. A
 * safe cluster can lose any one node without losing data. A rolling restart waits for this state after each node.
 */

import { dataNodesOf, ownDataNodesOf } from '../../topology/placement/groups.ts'
import { EXCESS_MAX, partitionCountFor, roundingExcess } from '../../topology/placement/partition-count.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { defaultMinInSync } from '../../topology/region-settings.ts'
import { groupOf, isUp, majorityOf, type Topology } from '../../topology/topology.ts'
import { isBlocked, lacksValidSet } from '../../topology/validity.ts'
import { type Finding, findingIfAny, startCommand } from './findings.ts'

export interface PartitionCounts {
  readonly all: number
  /** Partitions with all wanted copies in sync on nodes that are up. */
  readonly full: number
  /** Partitions that cannot serve now. */
  readonly blocked: number
  /** Blocked partitions that stay blocked until a node returns, or an operator accepts the loss of data. */
  readonly lost: number
  /** Partitions whose last change of primary or replicas is not complete yet. */
  readonly unsettled: number
  /** Partitions that are being copied to a new replica (a learner). */
  readonly learning: number
  /** Partitions with fewer than two copies in sync on nodes that are up. */
  readonly single: number
}

export interface CopyCounts {
  /** The number of copies that are in sync on nodes that are up. */
  readonly copies: number
  readonly copiesWanted: number
}

export type Liveness = (nodeId: string, incarnation: string) => string

export function countPartitions(topology: Topology): PartitionCounts {
  const wanted = wantedPlacement(topology)
  const counts = { all: 0, full: 0, blocked: 0, lost: 0, unsettled: 0, learning: 0, single: 0 }
  topology.partitions.forEach((partition, p) => {
    const up = partition.inSync.filter((node) => isUp(topology.nodes[node]?.state))
    const wantedNodes = wanted[p] ?? []
    counts.all++
    if (wantedNodes.length > 0 && wantedNodes.every((node) => up.includes(node))) counts.full++
    if (isBlocked(topology, partition)) counts.blocked++
    if (isBlocked(topology, partition) && lacksValidSet(topology, partition)) counts.lost++
    if (partition.unsettled.length > 0) counts.unsettled++
    if (partition.learners.length > 0) counts.learning++
    if (up.length < 2) counts.single++
  })
  return counts
}

/**
 * The actual and wanted copies of the partition that lacks the most. If no partition lacks a copy, the result describes
 * the placement group with the lowest replication factor.
 */
export function fewestCopies({ groups, partitions, nodes }: Topology): CopyCounts {
  let fewest = { copies: Number.POSITIVE_INFINITY, copiesWanted: 0 }
  for (const { firstPartition, partitionCount, replicationFactor: copiesWanted } of groups) {
    let copies = copiesWanted
    for (const { inSync } of partitions.slice(firstPartition, firstPartition + partitionCount))
      copies = Math.min(copies, inSync.filter((node) => isUp(nodes[node]?.state)).length)
    const extraShortfall = copiesWanted - copies - (fewest.copiesWanted - fewest.copies)
    if (extraShortfall > 0 || (extraShortfall === 0 && copies < fewest.copies))
      fewest = { copies, copiesWanted }
  }
  return fewest
}

export function checkCluster(topology: Topology, liveness: Liveness): Finding[] {
  return [...checkPartitions(topology), ...checkNodes(topology, liveness), ...checkVoters(topology)]
}

/** Reports the placement groups that have too few partitions to balance their nodes. */
export function checkPartitionCounts({ groups, ring }: Pick<Topology, 'groups' | 'ring'>): Finding[] {
  return groups.flatMap((group) => {
    const nodeCount = Math.max(1, dataNodesOf(ring.nodes, group).length)
    const excess = roundingExcess(group.partitionCount, nodeCount)
    return findingIfAny(
      'partitions-too-few',
      excess > EXCESS_MAX ? group.partitionCount : 0,
      `the group ${group.name} has outgrown its ${group.partitionCount} partitions, so some of its ${nodeCount} nodes serve ${Math.round(100 * excess)} % more keys than the mean`,
      `restore a backup into a new cluster with ${partitionCountFor(nodeCount)} partitions, or create the busy regions in a new group with that many`,
    )
  })
}

/**
 * Reports the regions whose `minInSync` does not suit their number of copies. A region keeps that setting through an
 * upgrade, a restore and a change of its group's factor.
 * @param chosen the names of the regions for which the operator has chosen the value in cluster.yaml
 */
export function checkMinInSync(topology: Topology, chosen: readonly string[]): Finding[] {
  return topology.regions.flatMap((region) => {
    const { name, minInSync, write } = region
    const factor = groupOf(topology, region).replicationFactor
    const usual = defaultMinInSync(factor, write)
    if (minInSync === usual || chosen.includes(name)) return []
    const command = `ringcache region alter ${name} --min-in-sync ${usual}`
    const advice = `run \`${command}\`, or set \`minInSync: ${minInSync}\` in cluster.yaml to keep it`
    if (minInSync < usual) {
      const cause = `the last copy of the region ${name} acknowledges writes alone, so one more crash can lose them`
      return findingIfAny('min-in-sync-low', 1, cause, advice, [command])
    }
    const cause = `the region ${name} needs all its copies in sync, so it refuses writes while a node restarts`
    return findingIfAny('min-in-sync-high', minInSync >= factor ? 1 : 0, cause, advice, [command])
  })
}

function checkPartitions(topology: Topology): Finding[] {
  const { all, full, blocked, lost, unsettled, learning, single } = countPartitions(topology)
  const shareOfAll = (count: number): string => `${count} of ${all} partitions`
  const { copies, copiesWanted } = fewestCopies(topology)
  const recover = 'ringcache cluster recover --accept-loss'
  const lostAdvice = `start the failed nodes again, or run \`${recover}\` and lose the data that only they held`
  return [
    ...findingIfAny('partitions-lost', lost, `${shareOfAll(lost)} have too few copies to serve`, lostAdvice, [
      recover,
    ]),
    ...findingIfAny('partitions-blocked', blocked - lost, `${shareOfAll(blocked - lost)} wait for a primary`),
    ...findingIfAny(
      'partitions-single',
      single,
      `${shareOfAll(single)} have one copy`,
      'the next failure may lose it',
    ),
    ...findingIfAny(
      'partitions-incomplete',
      all - full,
      `${shareOfAll(all - full)} ${copies < copiesWanted ? 'do not have all their copies in sync yet' : 'still have to move a copy to another node'}`,
    ),
    ...findingIfAny(
      'partitions-unsettled',
      unsettled,
      `${shareOfAll(unsettled)} are settling after a change`,
    ),
    ...findingIfAny('partitions-learning', learning, `${shareOfAll(learning)} are being copied`),
  ]
}

function checkNodes({ nodes, ring }: Topology, liveness: Liveness): Finding[] {
  const failed = nodes.filter(({ state }) => state === 'failed').map(({ nodeId }) => nodeId)
  const silent = nodes
    .filter(({ state, nodeId, incarnation }) => isUp(state) && liveness(nodeId, incarnation) !== 'alive')
    .map(({ nodeId }) => nodeId)
  const leaving = nodes.filter(({ state }) => state === 'leaving').map(({ nodeId }) => nodeId)
  const drained = ring.nodes.filter(({ weight }) => weight === 0).map(({ nodeId }) => nodeId)
  const failovers = (ring.failovers ?? []).map(({ from, to }) => `${from} to ${to}`)
  // A failed node that was replaced is no further risk.
  const unsafe = ring.nodes.some(({ nodeId, weight }) => weight > 0 && failed.includes(nodeId))
  const failedAdvice = 'restart them, or start replacements and then remove the failed nodes'
  const failoverAdvice = `\`ringcache node failback ${ring.failovers?.[0]?.from}\` returns the primaries`
  return [
    ...findingIfAny(
      'nodes-failed',
      failed.length,
      `failed: ${failed.join(', ')}`,
      failedAdvice,
      failed.map(startCommand),
    ).map((finding) => ({ ...finding, unsafe })),
    ...findingIfAny('nodes-silent', silent.length, `not answering: ${silent.join(', ')}`),
    ...findingIfAny('nodes-leaving', leaving.length, `leaving: ${leaving.join(', ')}`),
    ...findingIfAny('nodes-drained', drained.length, `drained: ${drained.join(', ')}`),
    ...findingIfAny(
      'nodes-failed-over',
      failovers.length,
      `failed over: ${failovers.join(', ')}`,
      failoverAdvice,
    ),
    ...findingIfAny('rebalance-paused', ring.paused ? 1 : 0, 'the rebalance is paused', undefined, [
      'ringcache cluster resume',
    ]),
  ]
}

function checkVoters({ nodes, voters }: Topology): Finding[] {
  const up = voters.filter((voter) => nodes.some((node) => node.nodeId === voter.nodeId && isUp(node.state)))
  const needed = majorityOf(voters.length)
  if (up.length > needed) return []
  const share = `${up.length} of ${voters.length} voters`
  if (up.length < needed) {
    const names = voters.map(({ nodeId }) => nodeId).join(', ')
    const cause = `${share} (${names}) are up, ${needed} are needed`
    const startCommands = voters
      .filter((voter) => !up.includes(voter))
      .map(({ nodeId }) => startCommand(nodeId))
    return findingIfAny('voters-lost', startCommands.length, cause, 'nothing can be changed', startCommands)
  }
  if (voters.length >= 3)
    return findingIfAny('voters-tight', 1, `${share} are up`, 'one more failure and nothing can be changed')
  const clusterText = voters.length === 1 ? 'a cluster of one node' : 'two nodes'
  return findingIfAny('voters-tight', 1, `${clusterText} cannot fail over automatically`, 'run three or more')
}

/** Returns the findings of `cluster check` about placement groups that lack nodes. */
export function checkGroups({ groups, ring }: Topology): Finding[] {
  return groups.flatMap((group): Finding[] => {
    const { name, nodes, replicationFactor } = group
    const usableNodes = ownDataNodesOf(ring.nodes, group)
    if (nodes !== undefined && usableNodes.length === 0) {
      const cause = `none of the nodes of the group ${name} (${nodes.join(', ')}) takes data, so others hold it`
      const advice = `bring them back, or name others with \`ringcache group alter ${name} --nodes ID,ID\``
      return findingIfAny('group-displaced', 1, cause, advice)
    }
    if (usableNodes.length >= replicationFactor) return []
    const cause = `the group ${name} has nodes for ${usableNodes.length} of its ${replicationFactor} copies`
    return findingIfAny(
      'group-short',
      1,
      cause,
      `add nodes, or accept fewer copies with \`ringcache group alter ${name} --factor ${Math.max(1, usableNodes.length)}\`, unless a region has a higher minInSync`,
    )
  })
}
