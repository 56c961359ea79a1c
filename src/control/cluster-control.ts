/**
 * The interface of the control plane for the rest of a node: the committed topology, the liveness of members, and
 * changes.
 *
 * The administration (src/node/admin) uses only this interface.
 */

import type { Incarnation, NodeId } from '../kernel/ids.ts'
import type { StartOver, TopologyChange } from '../topology/changes.ts'
import type { Topology } from '../topology/topology.ts'

/** This node's view of another process. `proven` is true if the process has certainly ended. */
export interface MemberView {
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
  readonly address: string
  /** The id of the process's data directory, or undefined if no control stream to the process is open. */
  readonly diskId?: string | undefined
  readonly liveness: 'alive' | 'suspect' | 'dead' | 'left'
  readonly proven: boolean
  /** Start of the current liveness state, in milliseconds of the monotonic clock. */
  readonly sinceMs: number
}

export interface ClusterControl {
  /** The newest committed topology this node knows. Undefined while the cluster is starting. */
  topology(): Topology | undefined
  /**
   * Proposes these changes. Settles once this node has learned a topology in which each of them was applied or refused.
   * The new topology shows which.
   * @throws CacheError UNAVAILABLE if no majority of the voters answers in time, OUTCOME_UNKNOWN if the changes may
   * still be committed, NOT_READY before there is a topology
   */
  propose(changes: readonly TopologyChange[]): Promise<void>
  /**
   * Settles once every primary has adopted this node's present topology.
   * @throws CacheError UNAVAILABLE if a primary does not confirm that in time
   */
  reachPrimaries(): Promise<void>
  /**
   * Asks the nodes which copies of partitions they hold. Call it before `chooseStartOver`.
   * @returns the ids of the nodes that did not answer
   */
  surveyCopies(topology: Topology): Promise<string[]>
  /**
   * Chooses where a partition that has lost too many replicas starts over: on which node, and from which log position.
   * Returns undefined if no node can take the partition.
   * @param primaries number of partitions each node is primary of
   */
  chooseStartOver(topology: Topology, partition: number, primaries: readonly number[]): StartOver | undefined
  /** Whether a majority of the voters has answered recently and still appears to be running. */
  hasMajority(): boolean
  /** All processes this node knows of, including itself. */
  members(): readonly MemberView[]
}
