/**
 * Lets a reader follow the log of a partition through the backlog (the buffer of recent records). The reader keeps its
 * position as an epoch and a sequence. A committed record never moves, so the position stays valid after a failover. If
 * the record at that sequence has another epoch, the cluster has lost data.
 *
 * Invariant: repeated calls of `recordAfter` return every committed record in order, or report that some are missing.
 */

import type { ReplicationLog } from '../../replication/log/replication-log.ts'
import { NO_RECORD } from '../../replication/state/replicas/backlog.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'

/** A reader's position in a log. The reader has seen all records up to and including `sequence`. */
export interface LogPlace {
  /** The epoch in which the record at `sequence` was logged. */
  readonly epoch: number
  readonly sequence: number
  /** A hint at the index of that record in the backlog, which saves a search, or NO_RECORD. */
  readonly record: number
}

export class LogReader {
  readonly #log: ReplicationLog

  constructor(log: ReplicationLog) {
    this.#log = log
  }

  /**
   * Returns the end of the log. Uncommitted records count, because their changes are already visible in the entries. If
   * a failover loses them, their sequences are reused, which `recordAfter` detects by the epoch.
   */
  endPlace({ lastSequence, lastEpoch, lastRecord }: Replica): LogPlace {
    return { sequence: lastSequence, epoch: lastEpoch, record: lastRecord }
  }

  /**
   * Returns the first record after `place`, or NO_RECORD if there is none. The record may not be committed yet.
   * @returns undefined if records are missing in between
   */
  recordAfter(replica: Replica, place: LogPlace): number | undefined {
    const { backlog } = this.#log
    const { lastSequence, lastEpoch } = replica
    if (place.sequence > lastSequence) return undefined
    if (place.sequence === lastSequence) return place.epoch === lastEpoch ? NO_RECORD : undefined
    let record = this.#isHintValid(replica, place) ? place.record : replica.firstRecord
    if (record < backlog.first) return undefined
    // The record at `place` itself need not be in the backlog, as long as its successor is.
    if (backlog.sequence(record) === place.sequence + 1)
      return place.epoch === replica.epochBeforeFirst ? record : undefined
    while (record !== NO_RECORD && backlog.sequence(record) < place.sequence) record = backlog.next(record)
    if (record === NO_RECORD || backlog.sequence(record) !== place.sequence) return undefined
    if (place.epoch !== backlog.epoch(record)) return undefined
    const next = backlog.next(record)
    return next === NO_RECORD ? undefined : next
  }

  /** Returns whether the record after `sequence` has left the backlog. Unlike `recordAfter`, this needs no search. */
  isOverrun({ firstRecord, lastSequence }: Replica, sequence: number): boolean {
    const { backlog } = this.#log
    if (sequence >= lastSequence) return false
    return firstRecord < backlog.first || backlog.sequence(firstRecord) > sequence + 1
  }

  #isHintValid(replica: Replica, { record, sequence }: LogPlace): boolean {
    const { backlog } = this.#log
    return (
      record >= replica.firstRecord &&
      record >= backlog.first &&
      record < backlog.end &&
      backlog.partition(record) === replica.partition &&
      backlog.sequence(record) === sequence
    )
  }
}
