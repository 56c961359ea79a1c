/**
 * Replication settings of a node.
 */

import type { FailureTimes } from '../../kernel/timing/failure-times.ts'

export interface ReplicationOptions {
  /** The size of the buffer of recent log records, from which followers catch up, in bytes. Default 64 MiB. */
  readonly backlogBytes: number
  /** The number of entries that clear operations visit in one turn of the event loop. Default 8,192. */
  readonly clearedPerTurn?: number | undefined
  /**
   * The largest value that is sent together with its log record. Larger values use a separate stream. Default 1 MiB.
   */
  readonly mediumBytesMax?: number | undefined
  /** The timeouts after which unresponsive nodes are replaced. The defaults suit a single data centre. */
  readonly failureTimes?: FailureTimes
  /** A peer silent for this long counts as unavailable, in milliseconds. Default 1,100. */
  readonly replicaTimeoutMs: number
  /** Longest key, in bytes. Default 1,024. */
  readonly keyBytesMax: number
  /** Largest value, in bytes. Default 16 MiB. */
  readonly valueBytesMax: number
  /**
   * The limit of large values in flight to all peers, in bytes. Incoming values have the same limit. Default 128 MiB.
   */
  readonly stagingBytes: number
  /** Longest timeout of an operation, in milliseconds. Operation ids are kept twice as long. Default 30,000. */
  readonly timeoutMaxMs: number
  /**
   * A node without contact to a majority of voters for this long stops acting as primary, in milliseconds. Default
   * 3,000.
   */
  readonly selfFencingAfterMs?: number
}
