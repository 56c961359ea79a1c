/**
 * The frame with which a node tells a primary how much of the node's memory that primary's partitions may use
 * (docs/internals/replication/memory.md). The node sends the frame on the `operations` stream that the primary has
 * opened.
 *
 * ```
 * MEMORY_QUOTA := type(0xaf) partitions:varint unbudgetedBytes:varint budgetedBytes:varint
 * ```
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { FrameType } from '../frames.ts'
import { encodeFrame, requireEnd, struct, varint } from '../layouts.ts'

export interface MemoryQuota {
  /**
   * The number of the receiving primary's partitions of which the sender holds a replica. These partitions share the
   * byte quotas.
   */
  readonly partitions: number
  /** The quota for the entries of regions that have no size budget. */
  readonly unbudgetedBytes: number
  /** The quota for locks, and for the entries of regions that have a size budget. */
  readonly budgetedBytes: number
}

export const UNLIMITED_BYTES: number = Number.MAX_SAFE_INTEGER

/** The default quota, which applies until a node sends a MEMORY_QUOTA frame. */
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
  return requireEnd(r, MEMORY_QUOTA.read(r))
}
