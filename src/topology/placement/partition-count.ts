/**
 * Relates the number of partitions to the number of nodes. Fewer partitions make writes cheaper but balance worse,
 * because a node is the primary of whole partitions, which rounds up its share of the keys
 * (docs/internals/decisions/0044-the-number-of-partitions.md).
 */

/** A cluster is balanced if no node's share exceeds the mean by more than this fraction. */
export const EXCESS_MAX = 0.15
const PARTITIONS_MIN = 64

/**
 * Returns the fraction by which the busiest node must exceed the mean load when whole partitions are divided among
 * nodes of equal weight.
 */
export function roundingExcess(partitionCount: number, nodeCount: number): number {
  const share = partitionCount / nodeCount
  return Math.ceil(share) / share - 1
}

/** Returns the number of nodes up to which every cluster with this many partitions is balanced. */
export function balancedNodesMax(partitionCount: number): number {
  let nodeCount = 1
  while (roundingExcess(partitionCount, nodeCount + 1) <= EXCESS_MAX) nodeCount++
  return nodeCount
}

/**
 * Returns the number of partitions for a new cluster, chosen so that the cluster stays balanced up to twice as many
 * nodes.
 */
export function partitionCountFor(nodeCount: number): number {
  let partitionCount = PARTITIONS_MIN
  while (balancedNodesMax(partitionCount) < 2 * nodeCount) partitionCount *= 2
  return partitionCount
}
