/**
 * The LZ4 block format in JavaScript (https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md), for installations
 * without lz4-napi. Both functions have the signatures of that package, and so a block begins with its uncompressed
 * length as four little-endian bytes.
 *
 * A block is a list of sequences. Each sequence has a token with two lengths, some literal bytes, and a match, which
 * repeats earlier output. The last sequence has no match.
 */

import { word } from '../../kernel/hash.ts'

const PREFIX_BYTES = 4
export const MATCH_BYTES_MIN = 4
export const OFFSET_MAX = 0xffff
/** A length of this size does not fit into its half of the token, and continues in further bytes. */
export const LONG_LENGTH = 15
/** The format requires that a block ends with five literals, and that no match begins in its last twelve bytes. */
const LAST_LITERAL_BYTES = 5
const LAST_MATCH_MARGIN_BYTES = 12
/** Up to this length, a loop copies bytes faster than a call of a built-in function. */
const LOOP_BYTES_MAX = 48

/** Maps the hash of four bytes to their last position. It is never cleared, because each match is verified. */
const lastPositionByHash = new Int32Array(4096)
/** Values up to about this size are compressed into one shared buffer, from which the result is copied. */
const SCRATCH_BYTES = 256 * 1024
let scratch: Buffer | undefined

export function compressSync(raw: Buffer): Buffer {
  const bytesMax = PREFIX_BYTES + raw.length + Math.ceil(raw.length / 255) + 16
  scratch ??= Buffer.allocUnsafeSlow(SCRATCH_BYTES)
  const block = bytesMax <= SCRATCH_BYTES ? scratch : Buffer.allocUnsafeSlow(bytesMax)
  let end = block.writeUInt32LE(raw.length, 0)
  let literalStart = 0
  const matchEndMax = raw.length - LAST_LITERAL_BYTES
  // The step grows while nothing matches, so that data which does not shrink takes little time.
  for (let at = 0, misses = 32; at + LAST_MATCH_MARGIN_BYTES <= raw.length;) {
    const fourBytes = word(raw, at)
    const slot = Math.imul(fourBytes, 0x9e37_79b1) >>> 20
    // The slot has 12 bits, so it is inside the table.
    const offset = at - (lastPositionByHash[slot] as number)
    lastPositionByHash[slot] = at
    if (offset <= 0 || offset > OFFSET_MAX || word(raw, at - offset) !== fourBytes) {
      at += misses++ >> 5
      continue
    }
    let matchEnd = at + MATCH_BYTES_MIN
    while (matchEnd < matchEndMax && raw[matchEnd] === raw[matchEnd - offset]) matchEnd++
    while (at > literalStart && at > offset && raw[at - 1] === raw[at - 1 - offset]) at--
    const extraBytes = matchEnd - at - MATCH_BYTES_MIN
    end = writeLiterals(block, end, raw, literalStart, at, Math.min(extraBytes, LONG_LENGTH))
    block[end++] = offset & 0xff
    block[end++] = offset >> 8
    end = writeLongLength(block, end, extraBytes)
    at = matchEnd
    literalStart = matchEnd
    misses = 32
  }
  end = writeLiterals(block, end, raw, literalStart, raw.length, 0)
  return Buffer.from(block.subarray(0, end))
}

/** Writes the token and the literals of a sequence. @returns the new end of the block */
function writeLiterals(
  block: Buffer,
  at: number,
  raw: Buffer,
  start: number,
  end: number,
  matchHalfOfToken: number,
): number {
  const length = end - start
  block[at] = (Math.min(length, LONG_LENGTH) << 4) | matchHalfOfToken
  const literalsAt = writeLongLength(block, at + 1, length)
  copy(raw, start, block, literalsAt, length)
  return literalsAt + length
}

/** Writes the part of a length that does not fit into the token. @returns the new end of the block */
function writeLongLength(block: Buffer, start: number, length: number): number {
  let at = start
  for (let rest = length - LONG_LENGTH; rest >= 0; rest -= 255) block[at++] = Math.min(rest, 255)
  return at
}

/**
 * Decompresses a block. The caller must have checked the length in its prefix, because that many bytes are allocated.
 * @returns the content, which is shorter than the prefix says if the block ends early
 * @throws RangeError if the block is damaged
 */
export function uncompressSync(block: Buffer): Buffer {
  // The application may get these bytes as its value, so they must not lie in the pool that all buffers share.
  const raw = Buffer.allocUnsafeSlow(block.readUInt32LE(0))
  let end = 0
  for (let at = PREFIX_BYTES; at < block.length;) {
    // The condition of the loop keeps the index inside the block.
    const token = block[at++] as number
    let literalBytes = token >> 4
    for (let more = literalBytes === LONG_LENGTH ? 255 : 0; more === 255; literalBytes += more)
      more = block.readUInt8(at++)
    if (at + literalBytes > block.length || end + literalBytes > raw.length)
      throw new RangeError('the literals are too long')
    copy(block, at, raw, end, literalBytes)
    at += literalBytes
    end += literalBytes
    if (at === block.length) return end === raw.length ? raw : raw.subarray(0, end)

    const offset = block.readUInt16LE(at)
    at += 2
    let matchBytes = MATCH_BYTES_MIN + (token & LONG_LENGTH)
    for (let more = (token & LONG_LENGTH) === LONG_LENGTH ? 255 : 0; more === 255; matchBytes += more)
      more = block.readUInt8(at++)
    if (offset === 0 || offset > end || end + matchBytes > raw.length)
      throw new RangeError('a match lies outside the content')
    repeat(raw, end, offset, matchBytes)
    end += matchBytes
  }
  throw new RangeError('the block does not end with literals')
}

/** The callers have checked both ranges. */
export function copy(source: Buffer, from: number, target: Buffer, to: number, length: number): void {
  if (length > LOOP_BYTES_MAX) source.copy(target, to, from, from + length)
  else for (let i = 0; i < length; i++) target[to + i] = source[from + i] as number
}

/** Writes a match at `start`. A match that is longer than its offset repeats the bytes that it has just written. */
export function repeat(raw: Buffer, start: number, offset: number, length: number): void {
  const [from, end] = [start - offset, start + length]
  if (length <= LOOP_BYTES_MAX) copy(raw, from, raw, start, length)
  else for (let at = start; at < end; at += at - from) raw.copyWithin(at, from, Math.min(at, from + end - at))
}
