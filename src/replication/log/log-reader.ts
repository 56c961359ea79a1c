/**
 * Reads what was committed in a partition after a given position, from the backlog. What a quorum holds is never ordered
 * anew, so a position stays right on every later primary.
 *
 * The same sequence in another epoch belongs to the log of a cluster that has lost data.
 *
 * Invariant: `after` returns every committed record after the position, in order, or says that some are missing.
 */

import { NO_RECORD } from '../state/replicas/backlog.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { ReplicationLog } from './replication-log.ts'

/** A place in a log. Everything up to `sequence` is known. */
export interface LogPlace {
  /** In which the record at `sequence` was ordered. */
  readonly epoch: number
  readonly sequence: number
  /** Where that record may be in the backlog, or NO_RECORD. */
  readonly record: number
}

export class LogReader {
  readonly #log: ReplicationLog

  constructor(log: ReplicationLog) {
    this.#log = log
  }

  /**
   * The present end. Whoever reads entries afterwards sees what is not committed yet, too. If that is lost with this primary,
   * another record takes its place, and the epoch tells.
   */
  end({ lastSequence, lastEpoch, lastRecord }: Replica): LogPlace {
    return { sequence: lastSequence, epoch: lastEpoch, record: lastRecord }
  }

  /**
   * The first record after the place, which may not be committed yet. NO_RECORD if there is none.
   * @returns undefined if records are missing in between
   */
  after(replica: Replica, place: LogPlace): number | undefined {
    const { backlog } = this.#log
    const { lastSequence, lastEpoch } = replica
    if (place.sequence > lastSequence) return undefined
    if (place.sequence === lastSequence) return place.epoch === lastEpoch ? NO_RECORD : undefined
    let record = this.#isAt(replica, place) ? place.record : replica.firstRecord
    if (record < backlog.first) return undefined
    // The record of the place itself may have left the backlog just now, or was never kept.
    if (backlog.sequence(record) === place.sequence + 1)
      return place.epoch === replica.epochBeforeFirst ? record : undefined
    while (record !== NO_RECORD && backlog.sequence(record) < place.sequence) record = backlog.next(record)
    if (record === NO_RECORD || backlog.sequence(record) !== place.sequence) return undefined
    if (place.epoch !== backlog.epoch(record)) return undefined
    const next = backlog.next(record)
    return next === NO_RECORD ? undefined : next
  }

  #isAt(replica: Replica, { record, sequence }: LogPlace): boolean {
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
