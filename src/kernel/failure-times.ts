/**
 * After which silence a node is replaced or declared dead, by how far apart the nodes are. All in milliseconds.
 *
 * Leases (1 s), the heartbeats that renew them, and the time after which a node without contact stops (3 s) are the same
 * everywhere: a node counts on what the others keep, and they may have another setting. So nodes of one cluster may differ
 * in this one, for example while it is being changed.
 */

export type NetworkKind = 'lan' | 'wan' | 'local'

/** A node that has had no contact with a majority of the voters for this long stops serving. */
export const SELF_FENCING_AFTER_MS = 3000

export interface FailureTimes {
  /**
   * A process that was not heard for this long is silent: the other members may replace it in their partitions. Longer
   * than a lease, and than a stall of 0.8 s with the heartbeat before it.
   */
  readonly silentAfterMs: number
  /** Interval of the questions whether others hear it. Longer than a round trip, since only the last answers count. */
  readonly askAgainMs: number
  /** A voter that was silent for this long is passed over. Below `silentAfterMs`, so that silence is reported to another. */
  readonly passedOverAfterMs: number
  /** Default of `replication.replicaTimeout`. */
  readonly replicaTimeoutMs: number
  /** See MembershipOptions. */
  readonly probeIntervalMs: number
  readonly probeTimeoutMs: number
  /** How long a process can contradict its death before it is removed from the cluster. */
  readonly contradictionMs: number
}

export const FAILURE_TIMES: Readonly<Record<NetworkKind, FailureTimes>> = {
  lan: {
    silentAfterMs: 1100,
    askAgainMs: 250,
    passedOverAfterMs: 1000,
    replicaTimeoutMs: 1100,
    probeIntervalMs: 500,
    probeTimeoutMs: 250,
    contradictionMs: 500,
  },
  wan: {
    silentAfterMs: 3000,
    askAgainMs: 1000,
    passedOverAfterMs: 2500,
    replicaTimeoutMs: 3000,
    probeIntervalMs: 2000,
    probeTimeoutMs: 1000,
    contradictionMs: 1500,
  },
  local: {
    silentAfterMs: 1100,
    askAgainMs: 100,
    passedOverAfterMs: 1000,
    replicaTimeoutMs: 1100,
    probeIntervalMs: 250,
    probeTimeoutMs: 125,
    contradictionMs: 200,
  },
}
