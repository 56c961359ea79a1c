/**
 * Relates the number of partitions to the number of nodes. Fewer partitions make writes cheaper. They also spread the
 * load less evenly, because a partition cannot be split between two primaries
 * (docs/internals/decisions/0044-the-number-of-partitions.md).
 */

/** A cluster is balanced if no node's share exceeds the mean by more than this fraction. */
export const EXCESS_MAX = 0.15
const PARTITIONS_MIN = 64

/**
 * Returns the unavoidable imbalance when whole partitions are divided among nodes of equal weight. The result is the
 * fraction by which the busiest node exceeds the mean load.
 */
export function roundingExcess(partitionCount: number, nodeCount: number): number {
  const share = partitionCount / nodeCount
  return Math.ceil(share) / share - 1
}

/** Returns how many nodes a cluster with this many partitions can grow to while its load stays balanced. */
export function balancedNodesMax(partitionCount: number): number {
  let nodeCount = 1
  while (roundingExcess(partitionCount, nodeCount + 1) <= EXCESS_MAX) nodeCount++
  return nodeCount
}

/**
 * Returns the number of partitions for a new cluster. The number is high enough for the cluster to stay balanced if it
 * grows to twice as many nodes.
 */
export function partitionCountFor(nodeCount: number): number {
  let partitionCount = PARTITIONS_MIN
  while (balancedNodesMax(partitionCount) < 2 * nodeCount) partitionCount *= 2
  return partitionCount
}
