/**
 * Tracks the ranges of a partition's log that were abandoned when the partition started over, that is, restarted from
 * an incomplete copy (docs/internals/replication/recovery.md, R165).
 *
 * A copy whose log ends in such a range has entries that the partition has lacked since, and that may have been
 * deleted. No later start-over uses such a copy. The copy from which a start-over began stays usable, and so do its
 * earlier states.
 *
 * The list is bounded by dropping the oldest ranges, which never rules out a usable copy.
 */

import { ABANDONED_MAX } from './record-codec.ts'
import type { AbandonedRange, LogPosition, PartitionRecord } from './topology.ts'

/**
 * The maximum number of abandoned ranges across all partitions. The limit keeps the topology record within one frame.
 */
const RANGES_MAX = 16_384

/**
 * Returns whether a copy whose log ends at `end` contains writes that were abandoned when the partition started over.
 */
export function isAbandoned(record: PartitionRecord | undefined, end: LogPosition): boolean {
  const contains = ({ after, untilEpoch }: AbandonedRange): boolean =>
    isBefore(after, end) && end.epoch < untilEpoch
  return record?.abandoned?.some(contains) === true
}

/**
 * Records that a partition has just started over from a copy whose log ends at `from`, and has thus abandoned all later
 * writes.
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
