/** Describes why a node is not serving. The node logs the obstacle, and the launcher reads it from the node's log. */

export interface StartObstacle {
  /** The explanation, worded as a clause that refers to the node as `it`. */
  readonly reason: string
  /**
   * The kind of obstacle.
   * - `passing`: the obstacle may go away by itself.
   * - `removed`: the cluster has removed this process, and the process does not try to rejoin.
   * - `refused`: the other nodes reject this node with its current configuration.
   * - `votes-lost`: too many voters have lost their data directories.
   */
  readonly kind: 'passing' | 'removed' | 'refused' | 'votes-lost'
}

/** The message of the log line that reports a `StartObstacle`, together with the `pid` of the process. */
export const OBSTRUCTED = 'the node does not serve'
/** The message of the log line that reports that the obstacle is gone. */
export const UNOBSTRUCTED = 'the node serves'

/**
 * The environment variable in which the launcher tells its nodes how many nodes it runs. If the variable is set, the
 * nodes divide the machine's memory among them, and log `LAUNCHER_MESSAGES` regardless of `log.level`.
 */
export const LAUNCHED_VARIABLE = 'RINGCACHE_LAUNCHED'
/** The log messages by which the launcher follows the progress of a node's start or stop. */
export const LAUNCHER_MESSAGES: readonly string[] = [
  'listening',
  OBSTRUCTED,
  UNOBSTRUCTED,
  'stopping',
  'stopped',
]
