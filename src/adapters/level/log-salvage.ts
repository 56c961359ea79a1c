/**
 * Recovers the records that LevelDB would drop from a write-ahead log with a gap.
 *
 * A write that fails halfway leaves a partial record in the log, which is the gap. Releases of ringcache up to 0.1.0
 * kept appending records after such a failure. LevelDB skips these later records when it replays the log, even if they
 * were synced, because they are not at the expected offsets.
 *
 * The skipped records are still intact and have valid checksums. This module therefore reads the log before LevelDB
 * opens it, so that the last value of each key can be written again afterwards.
 *
 * The formats are described in leveldb/doc/log_format.md and at the top of leveldb/db/write_batch.cc.
 */

import type { DurableChange } from '../../kernel/storage/durable-store.ts'

const BLOCK_BYTES = 32 * 1024
/** The size of a log fragment's header, which holds the checksum, the length and the type. */
const HEAD_BYTES = 7
/** The size of a write batch's header, which holds the sequence number and the number of changes. */
const BATCH_HEAD_BYTES = 12
const FULL = 1
const FIRST = 2
const LAST = 4
const PUT = 1
/**
 * Limits the work of searching a damaged range, in which every byte is tried as the start of a fragment. Once this many
 * bytes have been checksummed in total, the rest of the log is skipped.
 */
const SUMMED_BYTES_MAX = 512 * 1024 * 1024

/**
 * Returns the last change of each key in a write-ahead log, if a failed write has left a gap in the log. Returns
 * undefined if the log has no gap, because LevelDB can then read the whole log itself.
 */
export function changesBehindHole(log: Uint8Array): readonly DurableChange[] | undefined {
  const bytes = Buffer.from(log.buffer, log.byteOffset, log.byteLength)
  const changes = new Map<string, DurableChange>()
  let parts: Uint8Array[] = []
  let hasHole = false
  let summed = 0
  let expected = 0
  for (let at = 0; at + HEAD_BYTES <= bytes.length && summed < SUMMED_BYTES_MAX;) {
    const end = at + HEAD_BYTES + bytes.readUInt16LE(at + 4)
    const type = bytes.readUInt8(at + 6)
    const canBe = type >= FULL && type <= LAST && end <= bytes.length
    if (canBe) summed += end - at
    if (!canBe || crc32c(bytes, at + 6, end) !== unmasked(bytes.readUInt32LE(at))) {
      at++
      continue
    }
    if (at !== expected || (at % BLOCK_BYTES) + end - at > BLOCK_BYTES) hasHole = true
    if (type === FULL || type === FIRST) parts = []
    parts.push(bytes.subarray(at + HEAD_BYTES, end))
    if (type === FULL || type === LAST)
      for (const change of changesOf(Buffer.concat(parts))) changes.set(change.key, change)
    const left = BLOCK_BYTES - (end % BLOCK_BYTES)
    expected = left < HEAD_BYTES ? end + left : end
    at = end
  }
  return hasHole ? [...changes.values()] : undefined
}

/** Decodes the changes of a write batch. Returns an empty list if the bytes are not a valid batch. */
function changesOf(batch: Buffer): DurableChange[] {
  const changes: DurableChange[] = []
  if (batch.length < BATCH_HEAD_BYTES) return changes
  let at = BATCH_HEAD_BYTES
  const text = (): Buffer => {
    let length = 0
    for (let shift = 0; shift < 32; shift += 7) {
      const byte = batch.readUInt8(at++)
      length += (byte & 0x7f) * 2 ** shift
      if (byte < 0x80) break
    }
    at += length
    if (at > batch.length) throw new RangeError('a batch that ends too early')
    return batch.subarray(at - length, at)
  }
  try {
    while (at < batch.length) {
      const isPut = batch.readUInt8(at++) === PUT
      const key = text().toString('utf8')
      changes.push({ key, value: isPut ? Uint8Array.from(text()) : undefined })
    }
  } catch (error) {
    if (error instanceof RangeError) return []
    throw error
  }
  return changes
}

const CRC_TABLE: Uint32Array = Uint32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte
  for (let bit = 0; bit < 8; bit++) crc = (crc & 1) === 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1
  return crc
})

/** CRC-32C (RFC 3720, B.4). */
function crc32c(bytes: Uint8Array, from: number, to: number): number {
  let crc = 0xffffffff
  for (let at = from; at < to; at++)
    crc = (crc >>> 8) ^ (CRC_TABLE[(crc ^ (bytes[at] as number)) & 0xff] as number)
  return (crc ^ 0xffffffff) >>> 0
}

/** Undoes the masking that LevelDB applies to stored checksums (leveldb/util/crc32c.h). */
function unmasked(stored: number): number {
  const rotated = (stored - 0xa282ead8) >>> 0
  return ((rotated >>> 17) | (rotated << 15)) >>> 0
}
