/**
 * Replication settings of a node.
 */

import type { FailureTimes } from '../../kernel/failure-times.ts'

export interface ReplicationOptions {
  /** Backlog of this node, in bytes. Default 64 MiB. */
  readonly backlogBytes: number
  /** Entries that clears visit in one turn of the event loop. Default 8,192. */
  readonly clearedPerTurn?: number | undefined
  /** Largest value that travels with its record. Default 1 MiB. */
  readonly mediumBytesMax?: number | undefined
  /** When silent processes are replaced. Default: as in one data centre. */
  readonly failureTimes?: FailureTimes
  /** A peer silent for this long counts as unavailable, in milliseconds. Default 1,100. */
  readonly replicaTimeoutMs: number
  /** Longest key, in bytes. Default 1,024. */
  readonly keyBytesMax: number
  /** Largest value, in bytes. Default 16 MiB. */
  readonly valueBytesMax: number
  /** Large values in flight, in bytes: to all peers, and the same from all peers. Default 128 MiB. */
  readonly stagingBytes: number
  /** Longest timeout of an operation, in milliseconds. Operation ids are kept twice as long. Default 30,000. */
  readonly timeoutMaxMs: number
  /** A node without contact to a majority of voters for this long stops acting as primary, in milliseconds. Default 3,000. */
  readonly selfFencingAfterMs?: number
}
