/**
 * The wire format of WATCH, which returns the changes that follow given positions in the logs of partitions
 * (docs/internals/wire-format.md, "Watching").
 *
 * ```
 * position := partition:varint epoch:varint next:varint record:varint
 * section  := partition:varint state:u8 change* 0:u8 epoch:varint next:varint record:varint
 * change   := kind:u8 epoch:varint next:varint key:blob [codec:u8 value:blob]
 * ```
 *
 * `next` is the first sequence number that the watcher has not seen. `record` is the node's internal number for that
 * place in the log. The watcher sends the number back, so that the same node can find the place again.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'

/** The memory of a decoded change besides its key and value. Each change counts this much more toward that limit. */
export const CHANGE_OVERHEAD_BYTES = 1280

/** A watcher's position in the log of a partition. */
export interface LogPosition {
  readonly partition: number
  /** The partition epoch in which the operation at this position was logged, or 0 if the epoch is unknown. */
  readonly epoch: number
  /** The first sequence that the watcher has not seen, or 0 to start at the current end of the log. */
  readonly next: number
  readonly record: number
}

export const ChangeKind = {
  end: 0,
  set: 1,
  deleted: 2,
  evicted: 3,
  expired: 4,
  /** All keys with the prefix `key` were deleted. */
  cleared: 5,
  /** A set whose value is too large to be included in the change. */
  setLarge: 6,
} as const

export const SectionState = {
  known: 0,
  /** Some changes are missing between the requested position and the first returned change. */
  gap: 1,
  /** This node is not the primary of the partition. */
  elsewhere: 2,
} as const

export function writePosition(w: ByteWriter, { partition, epoch, next, record }: LogPosition): void {
  w.varint(partition)
  w.varint(epoch)
  w.varint(next)
  w.varint(record)
}

export function readPosition(r: ByteReader): LogPosition {
  return { partition: r.varint(), epoch: r.varint(), next: r.varint(), record: r.varint() }
}
