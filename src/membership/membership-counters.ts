/** Counters of membership since the process started. */
export class MembershipCounters {
  /** Pings sent: for its own rounds, on behalf of others, and outside the schedule. */
  probes = 0
  /** Rounds that ended without an ack. */
  probesFailed = 0
  /** Rounds without a result, because this event loop stalled. */
  roundsVoided = 0
  /** Members suspected because this node's own round failed. */
  suspicions = 0
  /** Members that this node declared dead because a suspicion expired. */
  deaths = 0
  /** Members declared dead that refuted it: the verdict was wrong. */
  deathsRefuted = 0
  /** Times this process refuted a suspicion of itself. */
  selfRefuted = 0
}
