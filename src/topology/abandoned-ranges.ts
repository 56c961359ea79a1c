/**
 * Tracks the ranges of a partition's log that were abandoned in a *start-over*, that is, when the partition restarted
 * from an incomplete copy of its data (docs/internals/replication/recovery.md, R165).
 *
 * A later start-over never uses a copy whose log ends in an abandoned range. Such a copy would bring back lost entries
 * that clients may have deleted in the meantime. The copy from which a start-over began stays usable, and so do older
 * versions of that copy.
 *
 * If the list grows too long, the oldest ranges are dropped. Dropping a range never causes a usable copy to be
 * rejected.
 */

import { ABANDONED_MAX } from './record-codec.ts'
import type { AbandonedRange, LogPosition, PartitionRecord } from './topology.ts'

/**
 * The maximum number of abandoned log ranges that are remembered across all partitions. The limit keeps the topology
 * record small enough for one network frame.
 */
const RANGES_MAX = 16_384

/**
 * Returns whether a copy whose log ends at `end` contains writes that the partition gave up when it restarted from an
 * older copy.
 */
export function isAbandoned(record: PartitionRecord | undefined, end: LogPosition): boolean {
  const contains = ({ after, untilEpoch }: AbandonedRange): boolean =>
    isBefore(after, end) && end.epoch < untilEpoch
  return record?.abandoned?.some(contains) === true
}

/**
 * Records that a partition has just restarted from a copy whose log ends at `from`. All writes after that position are
 * marked as abandoned.
 */
export function withAbandoned(
  { abandoned: earlier = [], ...record }: PartitionRecord,
  from: LogPosition,
  partitionCount: number,
): PartitionRecord {
  const countMax = Math.min(ABANDONED_MAX, Math.floor(RANGES_MAX / partitionCount))
  if (countMax === 0) return record
  // Earlier ranges that begin at or after `from` are dropped, because the new range contains them.
  const apart = earlier.filter(({ after }) => isBefore(after, from))
  return {
    ...record,
    abandoned: [...apart, { after: from, untilEpoch: record.recoveredAt }].slice(-countMax),
  }
}

function isBefore(a: LogPosition, b: LogPosition): boolean {
  return (a.epoch - b.epoch || a.sequence - b.sequence) < 0
}
