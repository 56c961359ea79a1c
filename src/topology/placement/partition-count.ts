/**
 * Relates the number of partitions to the number of nodes. Fewer partitions make writes cheaper, but a node leads whole
 * partitions, so its share of the keys is rounded up (docs/internals/decisions/0044-the-number-of-partitions.md).
 */

/** A cluster is balanced if no node's share exceeds the mean by more than this fraction. */
export const EXCESS_MAX = 0.15
const PARTITIONS_MIN = 64

/** Returns the fraction by which the busiest of these equal nodes must exceed the mean. */
export function roundingExcess(partitionCount: number, nodeCount: number): number {
  const share = partitionCount / nodeCount
  return Math.ceil(share) / share - 1
}

/** Returns the size up to which every cluster is balanced with this many partitions. */
export function balancedNodesMax(partitionCount: number): number {
  let nodeCount = 1
  while (roundingExcess(partitionCount, nodeCount + 1) <= EXCESS_MAX) nodeCount++
  return nodeCount
}

/** Returns the number of partitions for a new cluster, which leaves it room to double its nodes. */
export function partitionCountFor(nodeCount: number): number {
  let partitionCount = PARTITIONS_MIN
  while (balancedNodesMax(partitionCount) < 2 * nodeCount) partitionCount *= 2
  return partitionCount
}
