/**
 * Decompresses small LZ4 blocks (https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md) into one reused buffer.
 * lz4-napi returns a new buffer outside the heap for each value, which costs more than decompressing a few KiB here.
 *
 * A match can refer only to what the same block has produced, so nothing of an earlier value can be read.
 */

/** Most bytes of a block and of its content. From about this size, lz4-napi is faster. */
const SMALL_BLOCK_BYTES_MAX = 8 * 1024
/** Copies move eight bytes at a time, and may read and write beyond their end. */
const SLACK_BYTES = 16
const BLOCK_AT = SMALL_BLOCK_BYTES_MAX + SLACK_BYTES
const MATCH_BYTES_MIN = 4

export class BlockDecoder {
  /** Holds the last result from position 0, and a copy of its block from BLOCK_AT. */
  readonly bytes: Buffer = Buffer.alloc(2 * BLOCK_AT)
  readonly #view = new DataView(this.bytes.buffer, this.bytes.byteOffset, this.bytes.length)

  /** @returns whether the block is small and valid, and holds exactly `rawBytes`. */
  decode(block: Uint8Array, rawBytes: number): boolean {
    if (rawBytes > SMALL_BLOCK_BYTES_MAX || block.length > SMALL_BLOCK_BYTES_MAX) return false
    this.bytes.set(block, BLOCK_AT)
    return expand(this.#view, BLOCK_AT + block.length, rawBytes)
  }
}

/** A block is a series of sequences. Each has a token with two lengths, literals, and the offset of a match. */
function expand(view: DataView, end: number, rawBytes: number): boolean {
  let at = BLOCK_AT
  let out = 0
  while (at < end) {
    const token = view.getUint8(at++)
    let count = token >> 4
    // A length of 15 goes on in further bytes, up to one below 255.
    for (let more = count === 15 ? 255 : 0; more === 255 && at <= end; count += more)
      more = view.getUint8(at++)
    if (count > end - at || count > rawBytes - out) return false
    copyWords(view, out, at, count)
    at += count
    out += count
    // The last sequence has no match.
    if (at === end) return out === rawBytes

    const offset = view.getUint16(at, true)
    at += 2
    count = token & 15
    for (let more = count === 15 ? 255 : 0; more === 255 && at <= end; count += more)
      more = view.getUint8(at++)
    count += MATCH_BYTES_MIN
    if (offset === 0 || offset > out || count > rawBytes - out) return false
    if (offset >= 4) copyWords(view, out, out - offset, count)
    else for (let i = out; i < out + count; i++) view.setUint8(i, view.getUint8(i - offset))
    out += count
  }
  return false
}

function copyWords(view: DataView, to: number, from: number, count: number): void {
  for (let i = 0; i < count; i += 8) {
    view.setInt32(to + i, view.getInt32(from + i, true), true)
    view.setInt32(to + i + 4, view.getInt32(from + i + 4, true), true)
  }
}
