/**
 * The frame with which a node tells a primary how much of its memory the primary's partitions may fill
 * (docs/internals/replication.md, "Memory"). It is sent back on the `operations` stream of that primary. From feature level 7 on.
 *
 * ```
 * ALLOWANCE := type(0xaf) partitions:varint unbudgetedBytes:varint budgetedBytes:varint
 * ```
 */

import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { readMessage, writeMessage } from './fields.ts'
import { beginFrame, FrameType, finishFrame } from './frames.ts'

export interface Allowance {
  /** How many partitions of the primary the sender holds. The bytes are for all of them together. */
  readonly partitions: number
  /** Entries of regions without a budget. */
  readonly unbudgetedBytes: number
  /** Entries of regions with a budget, and locks. */
  readonly budgetedBytes: number
}

export const UNLIMITED_BYTES: number = Number.MAX_SAFE_INTEGER

/** In force until a node sends another allowance. */
export const UNLIMITED: Allowance = {
  partitions: 0,
  unbudgetedBytes: UNLIMITED_BYTES,
  budgetedBytes: UNLIMITED_BYTES,
}

const FIELDS = { partitions: 'varint', unbudgetedBytes: 'varint', budgetedBytes: 'varint' } as const

export function encodeAllowance(allowance: Allowance): Uint8Array {
  const w = new ByteWriter(32)
  beginFrame(w, FrameType.allowance)
  writeMessage(w, FIELDS, allowance)
  return finishFrame(w)
}

/** @throws CacheError PROTOCOL_ERROR */
export function decodeAllowance(r: ByteReader): Allowance {
  return readMessage(r, FIELDS)
}
