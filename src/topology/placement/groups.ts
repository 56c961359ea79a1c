/** Which nodes hold the partitions of a placement group. */

import type { GroupPlacing, GroupRecord, RingNode, Topology } from '../topology.ts'

/** The most copies of a partition that an operator may ask for. */
export const FACTOR_MAX = 7
/** The partitions of a group that does not say how many. */
export const GROUP_PARTITIONS = 128

/** The nodes of this ring that take data and belong to the group. */
export function ownTakersOf(ring: readonly RingNode[], { nodes }: Pick<GroupRecord, 'nodes'>): RingNode[] {
  return ring.filter(({ nodeId, weight }) => weight > 0 && (nodes === undefined || nodes.includes(nodeId)))
}

/** The nodes on which the group is placed. If none of its own takes data, all stand in, so that its keys stay available. */
export function takersOf(ring: readonly RingNode[], group: GroupRecord): RingNode[] {
  const own = ownTakersOf(ring, group)
  return own.length > 0 ? own : ownTakersOf(ring, {})
}

/** A group that would lose nodes to this ring, and have too few for its copies. */
export function starvedGroup({ groups, ring }: Topology, next: readonly RingNode[]): GroupRecord | undefined {
  return groups.find((group) => {
    const left = ownTakersOf(next, group).length
    return left < group.replicationFactor && left < ownTakersOf(ring.nodes, group).length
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

/** In any order. */
export function isSameNodes(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((nodeId) => b.includes(nodeId))
}
