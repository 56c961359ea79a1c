/**
 * Counts and logs faults of replicas, and handles followers that can no longer follow. Operators set alerts on the
 * wording of these messages (docs/reference/observability.md).
 *
 * A member that cannot follow is excluded, and failover.ts proposes an in-sync set without it. A learner starts its
 * session again. Logs that contradict each other and replicas that differ from their primary indicate a bug, or a peer
 * that sends false data.
 */

import type { Log } from '../../../kernel/log.ts'
import type { NodeIndex } from '../../../topology/topology.ts'
import type { AdoptedTopology } from '../cluster/adopted-topology.ts'
import type { FollowerProgress, Replica } from './replica.ts'

export interface ReplicationCounters {
  /** Replicas excluded because they lag. */
  lagging: number
  /** Logs that contradicted each other. Always 0 without a bug. */
  diverged: number
  /** Writes that this node had applied and the cluster continued without. None was acknowledged by a quorum. */
  rolledBackWrites: number
  /** Replicas that differed from the others. Always 0 without a bug. */
  repairs: number
}

/** Replicas of a partition held different content at the same position of its log. */
export interface Difference {
  readonly partition: number
  /** The nodes whose content differs from that of the majority, or all nodes if there is no majority. */
  readonly nodeIds: readonly string[]
  /** The check at the end of a copy, the regular comparison of digests, or `cluster verify`. */
  readonly foundBy: 'copy' | 'digests' | 'verify'
  /** If there was no majority: the node whose entries the repair keeps, though they may be the wrong ones. */
  readonly keptNodeId?: string | undefined
}

export class ReplicaFaults {
  readonly counters: ReplicationCounters = { lagging: 0, diverged: 0, rolledBackWrites: 0, repairs: 0 }
  readonly #log: Log
  readonly #topology: AdoptedTopology
  readonly #restartSync: (learner: FollowerProgress, why: string) => void
  readonly #differed: ((difference: Difference) => void) | undefined

  /** @param restartSync called for a learner that cannot catch up from the log */
  constructor(
    log: Log,
    topology: AdoptedTopology,
    restartSync: (learner: FollowerProgress, why: string) => void,
    differed?: (difference: Difference) => void,
  ) {
    this.#differed = differed
    this.#log = log
    this.#topology = topology
    this.#restartSync = restartSync
  }

  /** The follower cannot catch up from the backlog. */
  lags(replica: Replica, follower: FollowerProgress, why: string): void {
    if (follower.session > 0) {
      this.#restartSync(follower, why)
      return
    }
    follower.state = 'needs-sync'
    this.counters.lagging++
    this.#log.warn('a replica lags and is left out until it is brought up again', {
      peer: this.#topology.nodeId(follower.node),
      partition: replica.partition,
      why,
    })
  }

  /**
   * The follower's memory is full. An in-sync set of two waits until there is room, and a larger set continues without
   * the follower.
   */
  isFull(replica: Replica, follower: FollowerProgress): void {
    if (follower.session > 0 || replica.members.length > 1) this.lags(replica, follower, 'its memory is full')
  }

  contradicts(replica: Replica, what: string): void {
    this.counters.diverged++
    // The peer may send false data. If it is a node of this cluster, this is a bug.
    this.#log.warn('replicas of a partition contradict each other: please report it', {
      partition: replica.partition,
      what,
    })
  }

  /** Reports replicas with different content. @param kept if there is no majority, the node whose entries stay */
  differs(
    { partition }: Replica,
    nodes: readonly NodeIndex[],
    foundBy: Difference['foundBy'],
    kept?: NodeIndex,
  ): Difference {
    this.counters.repairs += nodes.length
    const nodeIds = nodes.map((node) => this.#topology.nodeId(node) ?? '')
    const keptNodeId = kept === undefined ? undefined : this.#topology.nodeId(kept)
    this.#log.error('a replica holds something else than its primary: please report it', {
      partition,
      peer: nodeIds.join(', '),
      foundBy,
      ...(keptNodeId && { why: `no majority shows which is right; the entries of ${keptNodeId} are kept` }),
    })
    const difference = { partition, nodeIds, foundBy, keptNodeId }
    this.#differed?.(difference)
    return difference
  }

  /** Writes applied here are not in the log with which the cluster continued. */
  rolledBack(replica: Replica, writes: number): void {
    this.counters.rolledBackWrites += writes
    this.#log.warn('discarding writes that never reached a quorum', { partition: replica.partition, writes })
  }
}
