/**
 * What replication needs from the cluster. If the topology never changes, `staticCluster` is enough.
 */

import type { TopologyChange } from '../../../topology/changes.ts'
import type { NodeIndex, Topology } from '../../../topology/topology.ts'

export interface ClusterPort {
  /** Proposes a change of the topology. There is no reply; a later topology shows whether it was committed. */
  propose(change: TopologyChange): void
  /** Whether exactly this process is proven dead, so that it can no longer serve. */
  isProvenDead(node: NodeIndex): boolean
  /** Whether the process has announced an orderly shutdown. Without this method, no process counts as stopping. */
  isStopping?(node: NodeIndex): boolean
  /**
   * Monotonic time of the last contact with the voters: when this node *sent* the last request that a majority of them
   * answered without knowing a later epoch.
   */
  voterContactMs(): number
  /** A newer topology that this node has accepted as a voter, if any. It may already be committed. */
  acceptedRecord(): Topology | undefined
  /** Reports that a node sent something that can't be true. */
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
