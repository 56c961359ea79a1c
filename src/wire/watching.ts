/**
 * Positions in the logs of partitions, and the changes after them (docs/internals/wire-format.md, "Watching").
 *
 * ```
 * position := partition:varint epoch:varint next:varint record:varint
 * section  := partition:varint state:u8 change* 0:u8 epoch:varint next:varint record:varint
 * change   := kind:u8 epoch:varint next:varint key:blob [codec:u8 value:blob]
 * ```
 * `next` is 1 + the sequence up to which everything is known. `record` is for the node that wrote it, to find its place.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'

/** A place in the log of a partition. */
export interface LogPosition {
  readonly partition: number
  /** In which the operation at the position was ordered; 0: unknown. */
  readonly epoch: number
  /** 1 + the sequence up to which everything is known; 0: the present end. */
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
  /** A set whose value is not included. */
  setLarge: 6,
} as const

export const SectionState = {
  known: 0,
  /** Changes between the asked position and this section are missing. */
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
