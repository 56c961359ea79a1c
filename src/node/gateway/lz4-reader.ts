/**
 * Decompresses a value piece by piece. A match of LZ4 reaches back at most 64 KiB, so a reader needs the same small
 * window for a value of any size. lz4-napi can only decompress a whole block. client/codecs/lz4-block.ts describes the format.
 */

import { asBuffer } from '../../client/codecs/buffers.ts'
import { copy, LONG_LENGTH, MATCH_BYTES_MIN, OFFSET_MAX, repeat } from '../../client/codecs/lz4-block.ts'
import { freeBuffer } from '../../kernel/memory/free-buffer.ts'

/** The window holds the bytes that a match can repeat, followed by the newest output. */
export const WINDOW_BYTES: number = 80 * 1024

/** Up to this length, a loop copies a match faster than a call of `copyWithin` does. */
const WORDWISE_BYTES_MAX = 192

/** Returns whether the block is undamaged, and has a content of exactly `rawBytes`. */
export function isValidBlock(block: Uint8Array, rawBytes: number): boolean {
  const sequence = new Sequence(block)
  for (let bytes = 0; ; bytes += sequence.matchBytes) {
    sequence.next()
    bytes += sequence.literalBytes
    if (sequence.matchBytes === 0) return sequence.end === block.length && bytes === rawBytes
    if (sequence.offset === 0 || sequence.offset > bytes) return false
  }
}

export class Lz4Reader {
  readonly #block: Buffer
  readonly #sequence: Sequence
  readonly #window = Buffer.allocUnsafeSlow(WINDOW_BYTES)
  readonly #words = new DataView(this.#window.buffer)
  #windowEnd = 0

  /** @param block must have passed `isValidBlock` */
  constructor(block: Uint8Array) {
    this.#block = asBuffer(block)
    this.#sequence = new Sequence(block)
  }

  /** Decompresses the next `count` bytes, which the content must have, and copies them to `target` if it is given. */
  read(count: number, target?: Uint8Array): void {
    for (let done = 0; done < count;) {
      if (this.#windowEnd === WINDOW_BYTES) {
        this.#window.copyWithin(0, WINDOW_BYTES - OFFSET_MAX)
        this.#windowEnd = OFFSET_MAX
      }
      const start = this.#windowEnd
      this.#windowEnd = Math.min(WINDOW_BYTES, start + count - done)
      this.#fill(start, this.#windowEnd)
      target?.set(this.#window.subarray(start, this.#windowEnd), done)
      done += this.#windowEnd - start
    }
  }

  close(): void {
    freeBuffer(this.#window.buffer)
  }

  #fill(start: number, end: number): void {
    const sequence = this.#sequence
    for (let at = start; at < end;) {
      if (sequence.literalBytes + sequence.matchBytes === 0) sequence.next()
      const literalBytes = Math.min(sequence.literalBytes, end - at)
      copy(this.#block, sequence.literalsAt, this.#window, at, literalBytes)
      sequence.literalsAt += literalBytes
      sequence.literalBytes -= literalBytes
      at += literalBytes
      const matchBytes = Math.min(sequence.matchBytes, end - at)
      this.#repeat(at, sequence.offset, matchBytes)
      sequence.matchBytes -= matchBytes
      at += matchBytes
    }
  }

  #repeat(start: number, offset: number, length: number): void {
    const end = start + length
    if (offset < 8 || length > WORDWISE_BYTES_MAX || end + 8 > WINDOW_BYTES) {
      repeat(this.#window, start, offset, length)
      return
    }
    // The last step can write past the match, where the next sequence overwrites it.
    const words = this.#words
    for (let at = start; at < end; at += 8) {
      words.setInt32(at, words.getInt32(at - offset, true), true)
      words.setInt32(at + 4, words.getInt32(at + 4 - offset, true), true)
    }
  }
}

/** The current sequence of a block. Bytes past the end of the block are read as zeros, and `end` then lies past it too. */
class Sequence {
  readonly #block: Uint8Array
  literalsAt = 0
  literalBytes = 0
  offset = 0
  /** The length of the match, which is 0 in the last sequence. */
  matchBytes = 0
  /** Where the next sequence begins. */
  end = 0

  constructor(block: Uint8Array) {
    this.#block = block
  }

  next(): void {
    const token = this.#byte()
    this.literalBytes = this.#length(token >> 4)
    this.literalsAt = this.end
    this.end += this.literalBytes
    this.matchBytes = 0
    if (this.end >= this.#block.length) return
    this.offset = this.#byte() | (this.#byte() << 8)
    this.matchBytes = MATCH_BYTES_MIN + this.#length(token & LONG_LENGTH)
  }

  #length(halfOfToken: number): number {
    let length = halfOfToken
    for (let more = length === LONG_LENGTH ? 255 : 0; more === 255; length += more) more = this.#byte()
    return length
  }

  #byte(): number {
    return this.#block[this.end++] ?? 0
  }
}
