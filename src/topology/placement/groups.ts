/** Determines which nodes hold the partitions of a placement group. */

import type { GroupPlacing, GroupRecord, RingNode, Topology } from '../topology.ts'

/** The highest replication factor that an operator may configure. */
export const FACTOR_MAX = 7
/** The default number of partitions of a placement group. */
export const GROUP_PARTITIONS = 128

/** Returns the ring nodes that belong to the group and accept data, meaning that their weight is above 0. */
export function ownDataNodesOf(ring: readonly RingNode[], { nodes }: Pick<GroupRecord, 'nodes'>): RingNode[] {
  return ring.filter(({ nodeId, weight }) => weight > 0 && (nodes === undefined || nodes.includes(nodeId)))
}

/**
 * Returns the nodes on which the group is placed. If none of the group's own nodes accepts data, the whole ring is
 * used, so that its keys stay available.
 */
export function dataNodesOf(ring: readonly RingNode[], group: GroupRecord): RingNode[] {
  const own = ownDataNodesOf(ring, group)
  return own.length > 0 ? own : ownDataNodesOf(ring, {})
}

/**
 * Returns a placement group that would have fewer nodes than its replication factor if the ring shrank to `next`.
 * Returns undefined if there is no such group.
 */
export function starvedGroup({ groups, ring }: Topology, next: readonly RingNode[]): GroupRecord | undefined {
  return groups.find((group) => {
    const left = ownDataNodesOf(next, group).length
    return left < group.replicationFactor && left < ownDataNodesOf(ring.nodes, group).length
  })
}

export function groupOfPartition({ groups }: Topology, partition: number): GroupRecord | undefined {
  return groups.find(
    (one) => partition >= one.firstPartition && partition < one.firstPartition + one.partitionCount,
  )
}

export function placingOf({
  replicationFactor,
  nodes = [],
}: Pick<GroupRecord, 'replicationFactor' | 'nodes'>): GroupPlacing {
  return { replicationFactor, nodes }
}

export function isSamePlacing(a: GroupPlacing, b: GroupPlacing): boolean {
  return a.replicationFactor === b.replicationFactor && isSameNodes(a.nodes, b.nodes)
}

/** Returns whether both lists contain the same node ids, in any order. */
export function isSameNodes(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((nodeId) => b.includes(nodeId))
}
