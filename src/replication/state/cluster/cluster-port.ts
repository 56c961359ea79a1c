/**
 * What replication needs from the cluster. If the topology never changes, `staticCluster` is enough.
 */

import type { TopologyChange } from '../../../topology/changes.ts'
import type { NodeIndex, Topology } from '../../../topology/topology.ts'

export interface ClusterPort {
  /** Proposes a change of the topology. There is no reply; a later topology shows whether it was committed. */
  propose(change: TopologyChange): void
  /** Whether the process at this node index is known to have ended, as opposed to being merely unreachable. */
  isProvenDead(node: NodeIndex): boolean
  /** Whether the process has announced an orderly shutdown. Without this method, no process counts as stopping. */
  isStopping?(node: NodeIndex): boolean
  /**
   * The monotonic time of the last contact with the voters, the nodes that decide the topology. It is the time at which
   * this node *sent* the last request that a majority answered without reporting a newer topology.
   */
  voterContactMs(): number
  /** A newer topology that this node has accepted as a voter, if any. It may already be committed. */
  acceptedRecord(): Topology | undefined
  /** Reports that this node refused a peer's message, because its content cannot be true. */
  refused(nodeId: string, reason: string): void
}

/** Creates the port for a topology that never changes. */
export function staticCluster(monotonicMs: () => number): ClusterPort {
  return {
    propose: () => {},
    isProvenDead: () => false,
    voterContactMs: monotonicMs,
    acceptedRecord: () => undefined,
    refused: () => {},
  }
}
