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
  /** Writes that this node applied, but that a failover discarded. No quorum had acknowledged them. */
  rolledBackWrites: number
  /** Replicas that differed from the others. Always 0 without a bug. */
  repairs: number
}

/** A finding that replicas of a partition held different content at the same log position. */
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
  readonly #logger: Log
  readonly #topology: AdoptedTopology
  readonly #restartSync: (learner: FollowerProgress, why: string) => void
  readonly #onDifference: ((difference: Difference) => void) | undefined

  /** @param restartSync called for a learner that cannot catch up from the log */
  constructor(
    logger: Log,
    topology: AdoptedTopology,
    restartSync: (learner: FollowerProgress, why: string) => void,
    onDifference?: (difference: Difference) => void,
  ) {
    this.#onDifference = onDifference
    this.#logger = logger
    this.#topology = topology
    this.#restartSync = restartSync
  }

  /** Handles a follower that cannot catch up from the log: a learner is copied again, and a member is excluded. */
  reportLag(replica: Replica, follower: FollowerProgress, why: string): void {
    if (follower.session > 0) {
      this.#restartSync(follower, why)
      return
    }
    follower.state = 'needs-sync'
    this.counters.lagging++
    this.#logger.warn('a replica lags and is left out until it is brought up again', {
      peer: this.#topology.nodeId(follower.node),
      partition: replica.partition,
      why,
    })
  }

  /**
   * Handles a follower whose memory is full. An in-sync set of two waits until there is room, and a larger set
   * continues without the follower.
   */
  reportFullMemory(replica: Replica, follower: FollowerProgress): void {
    if (follower.session > 0 || replica.members.length > 1)
      this.reportLag(replica, follower, 'its memory is full')
  }

  reportContradiction(replica: Replica, what: string): void {
    this.counters.diverged++
    // This is only a warning, because the cause may be a peer that sends false data rather than a bug.
    this.#logger.warn('replicas of a partition contradict each other: please report it', {
      partition: replica.partition,
      what,
    })
  }

  /** Reports replicas with different content. @param keptNode if there is no majority, the node whose entries stay */
  reportDifference(
    { partition }: Replica,
    nodes: readonly NodeIndex[],
    foundBy: Difference['foundBy'],
    keptNode?: NodeIndex,
  ): Difference {
    this.counters.repairs += nodes.length
    const nodeIds = nodes.map((node) => this.#topology.nodeId(node) ?? '')
    const keptNodeId = keptNode === undefined ? undefined : this.#topology.nodeId(keptNode)
    this.#logger.error('a replica holds something else than its primary: please report it', {
      partition,
      peer: nodeIds.join(', '),
      foundBy,
      ...(keptNodeId && { why: `no majority shows which is right; the entries of ${keptNodeId} are kept` }),
    })
    const difference = { partition, nodeIds, foundBy, keptNodeId }
    this.#onDifference?.(difference)
    return difference
  }

  /** Reports that writes which this node had applied are discarded, because the new primary's log lacks them. */
  reportRollback(replica: Replica, writes: number): void {
    this.counters.rolledBackWrites += writes
    this.#logger.warn('discarding writes that never reached a quorum', {
      partition: replica.partition,
      writes,
    })
  }
}
