/** Why a node does not serve. The node logs it, and the launcher reads it from that log. */

export interface StartObstacle {
  /** A clause whose subject is `it`, the node. */
  readonly reason: string
  /**
   * - `passing`: it may end by itself.
   * - `removed`: the cluster has removed this process, which does not ask to return.
   * - `refused`: the other nodes reject this one as it is configured.
   * - `votes-lost`: too many voters have lost their data directories.
   */
  readonly kind: 'passing' | 'removed' | 'refused' | 'votes-lost'
}

/** The message of the log line with an obstacle and the `pid` of the process. */
export const OBSTRUCTED = 'the node does not serve'
/** The message of the log line that withdraws it. */
export const UNOBSTRUCTED = 'the node serves'

/**
 * The launcher sets this environment variable to the number of its nodes. They then share the machine's memory, and log
 * `LAUNCHER_MESSAGES` at every `log.level`.
 */
export const LAUNCHED_VARIABLE = 'RINGCACHE_LAUNCHED'
/** The messages from which the launcher learns how a start or a stop goes. */
export const LAUNCHER_MESSAGES: readonly string[] = [
  'listening',
  OBSTRUCTED,
  UNOBSTRUCTED,
  'stopping',
  'stopped',
]
