/**
 * Places partitions round-robin, with partition p on the nodes p, p + 1, …, so that a test can easily tell which nodes
 * hold a partition.
 */

import { firstPartitions } from '../../../src/topology/placement/placement.ts'
import type { GroupRecord, PartitionRecord } from '../../../src/topology/topology.ts'

export function placesInTurn(group: GroupRecord, nodes: number): number[][] {
  const replicas = Math.min(group.replicationFactor, nodes)
  return Array.from({ length: group.partitionCount }, (_, p) =>
    Array.from({ length: replicas }, (_unused, i) => (p + i) % nodes),
  )
}

export function placeInTurn(group: GroupRecord, nodes: number): PartitionRecord[] {
  return firstPartitions(placesInTurn(group, nodes))
}
