/**
 * The parts of a partition's log that its start-overs went without (docs/internals/replication.md, R165).
 *
 * A copy that ends in such a range has entries that the partition has lacked since, and that may have been deleted. No later
 * start-over uses it. The copy that a start-over began with stays usable, and so do the earlier ones that led to it.
 *
 * Bounded: the oldest ranges are forgotten, which never rules out a usable copy.
 */

import { ABANDONED_MAX } from './record-codec.ts'
import type { AbandonedRange, LogPosition, PartitionRecord } from './topology.ts'

/** Of all partitions together, because the record has to fit in one frame. */
const RANGES_MAX = 16_384

/** Whether a copy whose log ends here has writes that a start-over went without. */
export function isAbandoned(record: PartitionRecord | undefined, end: LogPosition): boolean {
  const contains = ({ after, untilEpoch }: AbandonedRange): boolean =>
    isBefore(after, end) && end.epoch < untilEpoch
  return record?.abandoned?.some(contains) === true
}

/** Notes that a partition has just started over with the copy that ends at `from`. */
export function withAbandoned(
  { abandoned: earlier = [], ...record }: PartitionRecord,
  from: LogPosition,
  partitionCount: number,
): PartitionRecord {
  const countMax = Math.min(ABANDONED_MAX, Math.floor(RANGES_MAX / partitionCount))
  if (countMax === 0) return record
  // The new range includes the others.
  const apart = earlier.filter(({ after }) => isBefore(after, from))
  return {
    ...record,
    abandoned: [...apart, { after: from, untilEpoch: record.recoveredAt }].slice(-countMax),
  }
}

function isBefore(a: LogPosition, b: LogPosition): boolean {
  return (a.epoch - b.epoch || a.sequence - b.sequence) < 0
}
