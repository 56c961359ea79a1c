/**
 * The topology on which this node's replication acts, and this node's position in it.
 */

import { hasAllCopies, lacksReplica } from '../../../topology/placement/redundancy.ts'
import type { NodeIndex, Topology } from '../../../topology/topology.ts'
import { isBlocked } from '../../../topology/validity.ts'

export class AdoptedTopology {
  current: Topology | undefined
  /** This node's index in the topology, or −1 if this process has no role in it. */
  self: NodeIndex = -1

  nodeId(node: NodeIndex): string | undefined {
    return this.current?.nodes[node]?.nodeId
  }

  /** Whether the partition is fully replicated, so that a further copy only rebalances data and is not urgent. */
  hasAllCopies(partition: number): boolean {
    return this.current !== undefined && hasAllCopies(this.current, partition)
  }

  /** Whether leftover data may still be needed: the partition lacks a replica, or no node may serve it. */
  mayNeedSpareCopy(partition: number): boolean {
    const topology = this.current
    const record = topology?.partitions[partition]
    if (topology === undefined || record === undefined) return false
    return this.self < 0 || isBlocked(topology, record) || lacksReplica(topology, record, partition)
  }
}
