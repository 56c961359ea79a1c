/**
 * The failure detection timeouts for each kind of network, in milliseconds. They determine how long a node may be
 * silent before it is replaced or declared dead.
 *
 * Three times do not depend on the kind of network, because all nodes must agree on them:
 * - the duration of a lease (1 s)
 * - the interval of the heartbeats that renew leases
 * - the time after which an isolated node stops serving (3 s)
 *
 * The nodes of one cluster can therefore use different network kinds, for example while the setting is being changed.
 */

export type NetworkKind = 'lan' | 'wan' | 'local'

/** A node that has had no contact with a majority of the voters for this long stops serving. */
export const SELF_FENCING_AFTER_MS = 3000

export interface FailureTimes {
  /**
   * A process counts as silent after this long without a message, and the other replicas may then replace it in their
   * partitions. The time is longer than a lease. It also tolerates a stall of 0.8 s that begins just before a heartbeat
   * is due.
   */
  readonly silentAfterMs: number
  /**
   * How often a node asks the other replicas whether they still hear from a silent process. Each new question discards
   * the answers to the previous question, so the interval must be longer than a round trip.
   */
  readonly askAgainMs: number
  /**
   * A voter that has been silent for this long is no longer chosen as coordinator. The time is shorter than
   * `silentAfterMs`. By the time a node reports that the coordinator is silent, it therefore sends the report to a
   * different voter.
   */
  readonly passedOverAfterMs: number
  /** Default of `replication.replicaTimeout`. */
  readonly replicaTimeoutMs: number
  /** The interval and the timeout of gossip probes (see MembershipOptions). */
  readonly probeIntervalMs: number
  readonly probeTimeoutMs: number
  /** How long a process that was declared dead has to refute that verdict before it is removed from the cluster. */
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
