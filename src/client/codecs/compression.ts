/**
 * LZ4 compression of values. Format: the raw length as a varint, then the block
 * (https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md). lz4-napi prefixes a block with the raw length as four
 * little-endian bytes; that prefix is removed here and restored for decompression.
 */

import { type ByteReader, varintBytes } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { word } from '../../kernel/hash.ts'
import { lz4 } from '../late-packages.ts'
import { asBuffer } from './buffers.ts'

const PREFIX_BYTES = 4
/** An LZ4 block expands to at most 255 times its length. */
const EXPANSION_MAX = 255

/**
 * From this size, a few samples are compressed first, to see whether the value is compressible. Compressing images or
 * archives in vain costs a buffer of their size and blocks the event loop for about a millisecond per MiB.
 */
const SAMPLING_THRESHOLD_BYTES = 128 * 1024
const SAMPLE_COUNT = 4
const SAMPLE_BYTES = 16 * 1024
/** Smallest share of a sample that compression must save. */
const SAMPLE_SAVING_MIN = 1 / 32

/** lz4-napi needs the prefix and the block in one buffer. Up to this size, one scratch buffer is reused for that. */
const SCRATCH_BYTES = 256 * 1024
let scratch: Buffer | undefined

/**
 * Returns the compressed form of `raw`, or undefined when compression saves nothing, or too little on a large value.
 */
export function compress(raw: Uint8Array): Uint8Array | undefined {
  if (raw.length >= SAMPLING_THRESHOLD_BYTES && !mayShrink(raw)) return undefined
  if (!hasRepetition(raw)) return undefined
  const block = lz4().compressSync(asBuffer(raw))
  const varintLength = varintBytes(raw.length)
  // From 256 MiB, the length does not fit in place of the prefix. Values of that size could not be read back either.
  if (block.length - PREFIX_BYTES + varintLength >= raw.length || varintLength > PREFIX_BYTES)
    return undefined
  // Overwrites lz4-napi's own prefix.
  const start = PREFIX_BYTES - varintLength
  for (let i = 0; i < varintLength; i++)
    block[start + i] = ((raw.length >> (7 * i)) & 0x7f) | (i < varintLength - 1 ? 0x80 : 0)
  return block.subarray(start)
}

/** Maps the hash of four bytes to their last position. It is never cleared, because each match is verified. */
const lastPositionByHash = new Int32Array(4096)

/**
 * Whether LZ4 would find a repeated sequence of four bytes. It probes the same positions as the library, with steps
 * that grow while nothing matches. This rules out an image or archive in microseconds, before lz4-napi allocates an
 * output buffer.
 */
function hasRepetition(raw: Uint8Array): boolean {
  for (let at = 0, misses = 32; at + 4 <= raw.length; at += misses++ >> 5) {
    const fourBytes = word(raw, at)
    const slot = Math.imul(fourBytes, 0x9e37_79b1) >>> 20
    // The slot has 12 bits, so it is inside the table.
    const earlierAt = lastPositionByHash[slot] as number
    if (earlierAt < at && word(raw, earlierAt) === fourBytes) return true
    lastPositionByHash[slot] = at
  }
  return false
}

/** Whether at least one of several samples becomes smaller. */
function mayShrink(raw: Uint8Array): boolean {
  const step = Math.floor((raw.length - SAMPLE_BYTES) / (SAMPLE_COUNT - 1))
  for (let start = 0; start + SAMPLE_BYTES <= raw.length; start += step) {
    const sample = asBuffer(raw.subarray(start, start + SAMPLE_BYTES))
    if (lz4().compressSync(sample).length < SAMPLE_BYTES * (1 - SAMPLE_SAVING_MIN)) return true
  }
  return false
}

/**
 * Decompresses the rest of the reader.
 * @throws CacheError SERIALIZATION when the block is invalid, or its content larger than `rawBytesMax`.
 */
export function decompress(r: ByteReader, rawBytesMax: number): Uint8Array {
  const rawBytes = readRawBytes(r)
  if (rawBytes > rawBytesMax || rawBytes > r.remaining * EXPANSION_MAX) {
    throw new CacheError('SERIALIZATION', `a compressed value claims to be ${rawBytes} bytes long`)
  }
  const prefixedLength = PREFIX_BYTES + r.remaining
  scratch ??= Buffer.allocUnsafeSlow(SCRATCH_BYTES)
  const prefixed =
    prefixedLength <= SCRATCH_BYTES
      ? scratch.subarray(0, prefixedLength)
      : Buffer.allocUnsafeSlow(prefixedLength)
  prefixed.writeUInt32LE(rawBytes, 0)
  prefixed.set(r.raw(r.remaining), PREFIX_BYTES)
  const { uncompressSync } = lz4()
  let raw: Uint8Array
  try {
    raw = uncompressSync(prefixed)
  } catch (cause) {
    throw new CacheError('SERIALIZATION', 'a compressed value is damaged', { cause })
  }
  if (raw.length !== rawBytes)
    throw new CacheError('SERIALIZATION', 'a compressed value does not have the length that it declares')
  return raw
}

/** Reads the uncompressed length with which a compressed value begins. @throws CacheError SERIALIZATION */
export function readRawBytes(r: ByteReader): number {
  try {
    return r.varint()
  } catch (cause) {
    throw new CacheError('SERIALIZATION', 'a compressed value is damaged', { cause })
  }
}
