/**
 * Lets the entries of a full node use the memory of log records that nobody needs (R166).
 *
 * Invariant: a record leaves the backlog early only if all of these hold.
 * - It is not among the newest records, which a failover needs.
 * - If this node is its primary, every follower and learner has acknowledged it.
 * - No region is linked to another site, and no client has watched for an hour.
 * - All other nodes have recently said that they need no records (node/peers/backlog-needs.ts).
 *
 * Otherwise the backlog grows up to its limit, and entries are evicted for it.
 */

import type { NodeState } from '../state/node-state.ts'
import type { Backlog } from '../state/replicas/backlog.ts'
import type { FollowerProgress } from '../state/replicas/replica.ts'

/** The newest records are kept up to these bytes, or up to this share of the backlog if that is less. */
const KEPT_BYTES_MAX = 8 * 1024 * 1024
const KEPT_SHARE = 1 / 4
/** How long after the last watch a client may still resume from its cursor with the whole backlog. */
const WATCH_RETENTION_MS = 3_600_000
/** The backlog shrinks gradually, so that no write pays for all of it. */
const DROPS_PER_APPEND = 16

export class BacklogLending {
  /** Whether the entries and a whole backlog would not fit together. */
  isMemoryShort = false
  /** Whether all other nodes answered, when they were last asked, that none of their followers lags. */
  isAllowedByPeers = false
  /** The monotonic time at which a client last watched this node, or another node that has reported it. */
  lastWatchedMs: number = Number.NEGATIVE_INFINITY
  readonly #node: NodeState
  readonly #backlog: Backlog
  readonly #keptBytes: number

  constructor(node: NodeState, backlog: Backlog) {
    this.#node = node
    this.#backlog = backlog
    this.#keptBytes = Math.min(KEPT_BYTES_MAX, backlog.bytesMax * KEPT_SHARE)
  }

  /**
   * Whether a follower of this primary may lack records that a lending node would drop. Records that are not committed
   * do not count, because no other follower is further ahead for them.
   */
  hasLaggingFollower(): boolean {
    const { first, end, ringBytes } = this.#backlog
    const keptRecords = ((end - first) * this.#keptBytes) / Math.max(1, ringBytes)
    let lackedRecords = 0
    for (const { commitSequence, members } of this.#node.replicas.primaries) {
      const followers = members.filter(({ state }) => state !== 'probing' && state !== 'needs-sync')
      lackedRecords += Math.max(0, ...followers.map(({ acked }) => commitSequence - acked))
    }
    // The records of other primaries take the remaining space.
    return lackedRecords > keptRecords / 3
  }

  /** Drops some of the oldest records, if the invariant allows it. Call it before each append. */
  trim(): void {
    const backlog = this.#backlog
    if (!this.isMemoryShort || !this.isAllowedByPeers || this.#hasReaders()) return
    for (let left = DROPS_PER_APPEND; left > 0; left--) {
      const { first, ringBytes } = backlog
      if (ringBytes - backlog.effectBytes(first) < this.#keptBytes || this.#isUnacknowledged(first)) return
      backlog.dropOldest()
    }
  }

  #hasReaders(): boolean {
    const { features, clock } = this.#node
    // The first comparison saves reading the clock in a cluster that was never watched.
    const wasWatched = this.lastWatchedMs > Number.NEGATIVE_INFINITY
    return (
      features.logExport.isActive ||
      (wasWatched && clock.monotonicMs() < this.lastWatchedMs + WATCH_RETENTION_MS)
    )
  }

  #isUnacknowledged(record: number): boolean {
    const replica = this.#node.replicas.get(this.#backlog.partition(record))
    if (replica?.firstRecord !== record) return false
    const sequence = this.#backlog.sequence(record)
    for (const member of replica.members) if (lacks(member, sequence)) return true
    // A learner follows the log only from the beginning of its copy.
    for (const learner of replica.learners) if (learner.hasAdopted && lacks(learner, sequence)) return true
    return false
  }
}

/** A follower that awaits a copy of the partition has no use for log records. */
function lacks({ state, acked }: FollowerProgress, sequence: number): boolean {
  return state !== 'needs-sync' && acked < sequence
}
