/**
 * The frame with which a node tells a primary how much of its memory the primary's partitions may fill
 * (docs/internals/replication.md, "Memory"). It is sent back on the `operations` stream of that primary. From feature level 7 on.
 *
 * ```
 * MEMORY_QUOTA := type(0xaf) partitions:varint unbudgetedBytes:varint budgetedBytes:varint
 * ```
 */

import type { ByteReader } from '../kernel/bytes.ts'
import { FrameType } from './frames.ts'
import { atEnd, encodeFrame, struct, varint } from './layouts.ts'

export interface MemoryQuota {
  /** How many partitions of the primary the sender holds. The bytes are for all of them together. */
  readonly partitions: number
  /** Entries of regions without a budget. */
  readonly unbudgetedBytes: number
  /** Entries of regions with a budget, and locks. */
  readonly budgetedBytes: number
}

export const UNLIMITED_BYTES: number = Number.MAX_SAFE_INTEGER

/** In force until a node sends another memory quota. */
export const UNLIMITED: MemoryQuota = {
  partitions: 0,
  unbudgetedBytes: UNLIMITED_BYTES,
  budgetedBytes: UNLIMITED_BYTES,
}

const MEMORY_QUOTA = struct<MemoryQuota>({
  partitions: varint,
  unbudgetedBytes: varint,
  budgetedBytes: varint,
})

export function encodeMemoryQuota(memoryQuota: MemoryQuota): Uint8Array {
  return encodeFrame(FrameType.memoryQuota, MEMORY_QUOTA, memoryQuota)
}

export function decodeMemoryQuota(r: ByteReader): MemoryQuota {
  return atEnd(r, MEMORY_QUOTA.read(r))
}
