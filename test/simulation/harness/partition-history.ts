/**
 * Helpers that cut off the recorded history of a partition's keys at the time when the partition was recovered from the
 * loss of its in-sync replicas. Later operations are not checked, because such a recovery may lose acknowledged writes.
 */

import { encodeKey, partitionOf } from '../../../src/kernel/key.ts'
import type { HistoryOperation } from '../../../src/testing/history.ts'

/**
 * Returns the operation as it was known at `time`: omitted if it had not begun, and with an unknown outcome if it had
 * not ended.
 */
export function before(operation: HistoryOperation, time: number): HistoryOperation[] {
  if (operation.call >= time) return []
  if (operation.return !== null && operation.return < time) return [operation]
  return [{ ...operation, output: {}, return: null, outcome: 'unknown' }]
}

/** Returns the partition of a key, assuming that its placement group begins with partition 0. */
export function partitionOfKey(key: string, partitions: number, regionId = 0): number {
  const bytes = new Uint8Array(key.length * 3)
  return partitionOf(bytes, 0, encodeKey(key, bytes, 0), regionId, partitions)
}
