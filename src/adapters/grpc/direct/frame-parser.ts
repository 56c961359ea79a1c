/**
 * Splits the bytes read from a socket into HTTP/2 frames, even if a frame spans several reads. The parser buffers at
 * most one short frame. `DirectCarrier` extends this class instead of holding a parser, which saves an object access
 * per frame.
 */

import { CacheError } from '../../../kernel/errors.ts'
import { bigEndianAt } from '../message-framing.ts'
import { CONTROL_BYTES_MAX, HEADER_BYTES, STREAM, Type } from './frames.ts'

export abstract class FrameParser {
  readonly #header: Buffer = Buffer.alloc(HEADER_BYTES)
  /** The header or control frame that is being assembled, and the number of its bytes that have arrived. */
  #partial: Buffer = this.#header
  #partialBytes = 0
  /** The number of payload bytes of the current DATA frame that have not arrived yet. */
  #dataBytes = 0

  /**
   * Receives a piece of the payload of a DATA frame. The piece is never empty, and is valid only until this method
   * returns.
   */
  protected abstract receiveData(bytes: Uint8Array, start: number, end: number): void
  /**
   * Receives a control frame, including its header. A DATA frame that has flags or no payload also counts as a control
   * frame.
   */
  protected abstract receiveControl(frame: Buffer): void

  /**
   * Parses the first `end` bytes. After an error, the parser must not be used again.
   * @throws CacheError PROTOCOL_ERROR, or any error that the subclass throws
   */
  protected readFrames(bytes: Uint8Array, end: number): void {
    let at = 0
    while (at < end) {
      if (this.#dataBytes > 0) {
        const start = at
        at = Math.min(end, start + this.#dataBytes)
        this.#dataBytes -= at - start
        this.receiveData(bytes, start, at)
        continue
      }
      if (this.#partialBytes === 0 && end - at >= HEADER_BYTES) {
        this.#dataBytes = lengthOfData(bytes, at)
        if (this.#dataBytes > 0) {
          at += HEADER_BYTES
          continue
        }
      }
      const partial = this.#partial
      let filled = this.#partialBytes
      // The cast is safe, because `at` is below `end`.
      while (filled < partial.length && at < end) partial[filled++] = bytes[at++] as number
      this.#partialBytes = filled
      if (filled < partial.length) return
      if (partial === this.#header) this.#beginFrame()
      else this.#endControlFrame()
    }
  }

  #beginFrame(): void {
    const header = this.#header
    this.#dataBytes = lengthOfData(header, 0)
    if (this.#dataBytes > 0) {
      this.#partialBytes = 0
      return
    }
    const length = header.readUIntBE(0, 3)
    if (length > CONTROL_BYTES_MAX) throw unexpected(header)
    this.#partial = Buffer.allocUnsafe(HEADER_BYTES + length)
    this.#partial.set(header)
    if (length === 0) this.#endControlFrame()
  }

  #endControlFrame(): void {
    const frame = this.#partial
    this.#partial = this.#header
    this.#partialBytes = 0
    this.receiveControl(frame)
  }
}

/**
 * Reads the frame header at `at`. Returns the payload length if the frame is a DATA frame of this stream and has no
 * flags. Returns 0 for any other frame.
 */
function lengthOfData(bytes: Uint8Array, at: number): number {
  const isData = bytes[at + 3] === Type.data && bytes[at + 4] === 0 && bigEndianAt(bytes, at + 5) === STREAM
  return isData ? bigEndianAt(bytes, at) >>> 8 : 0
}

/**
 * Builds the error for an unexpected frame.
 * @param frame the whole frame, or at least its header
 */
export function unexpected(frame: Buffer): CacheError {
  const header = frame.toString('hex', 0, HEADER_BYTES)
  return violation(`the frame with the header ${header} is not allowed here`)
}

export function violation(what: string): CacheError {
  return new CacheError(
    'PROTOCOL_ERROR',
    `${what}: if something between the two ends changes HTTP/2, set RINGCACHE_DIRECT=off`,
  )
}
