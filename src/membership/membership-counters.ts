/** Counters of membership since the process started. */
export class MembershipCounters {
  /** The total number of pings sent, including indirect pings for other nodes and unscheduled pings. */
  probes = 0
  /** The number of probe rounds that ended without an ack. */
  probesFailed = 0
  /** The number of probe rounds that were discarded because this node's event loop stalled. */
  roundsVoided = 0
  /** The number of members that became suspect because a probe round of this node failed. */
  suspicions = 0
  /** Members that this node declared dead because a suspicion expired. */
  deaths = 0
  /** How often a member that was declared dead turned out to be alive. */
  deathsRefuted = 0
  /** Times this process refuted a suspicion of itself. */
  selfRefuted = 0
}
