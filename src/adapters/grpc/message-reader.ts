/**
 * Splits received chunks into gRPC messages (message-framing.ts). A message that lies within one chunk is passed on in place.
 * The stream extends this class, so that such a message touches no further object.
 */

import { CacheError } from '../../kernel/errors.ts'
import { OWN_BUFFER_BYTES_MAX, SpareBuffers } from '../../kernel/spare-buffers.ts'
import { bigEndianAt, PREFIX_BYTES } from './message-framing.ts'

const SPARES = new SpareBuffers()

export abstract class MessageReader {
  readonly #messageBytesMax: number
  /** How much has arrived of a message that spans chunks, including its prefix. */
  #partialBytes = 0
  readonly #prefix = new Uint8Array(PREFIX_BYTES)
  /** Collects such a message. It is reused, because large values arrive in thousands of them a second. */
  #buffer: Uint8Array | undefined

  constructor(messageBytesMax: number) {
    this.#messageBytesMax = messageBytesMax
  }

  /** Whether the next message may be passed on. */
  protected abstract isReading(): boolean
  /**
   * Receives a message, whose bytes are valid until this returns.
   * @param isInChunk false if the bytes are in the reader's buffer, which `giveUpBuffer` lets the receiver keep
   */
  protected abstract receiveMessage(bytes: Uint8Array, start: number, end: number, isInChunk: boolean): void

  protected giveUpBuffer(): void {
    this.#buffer = undefined
  }

  /**
   * @returns the position up to which the chunk was read
   * @throws CacheError PROTOCOL_ERROR if a message is compressed or too large, and what `receiveMessage` throws
   */
  protected readMessages(chunk: Uint8Array, start: number, end: number): number {
    // The `slice` of a Buffer would give those who keep a part of a message no copy.
    const bytes =
      chunk.constructor === Uint8Array ? chunk : new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length)
    let at = start
    while (at < end && this.isReading()) {
      const messageStart = at + PREFIX_BYTES
      const hasPrefix = this.#partialBytes === 0 && messageStart <= end
      const messageEnd = hasPrefix ? messageStart + this.#lengthAt(bytes, at) : end + 1
      if (messageEnd > end) at = this.#readPart(bytes, at, end)
      else {
        this.receiveMessage(bytes, messageStart, messageEnd, true)
        at = messageEnd
      }
    }
    return at
  }

  /** Reads a part of a message that spans chunks. @returns the position after that part */
  #readPart(bytes: Uint8Array, start: number, end: number): number {
    let at = start
    // The cast is safe, because `at` is below `end`.
    while (this.#partialBytes < PREFIX_BYTES && at < end)
      this.#prefix[this.#partialBytes++] = bytes[at++] as number
    if (this.#partialBytes < PREFIX_BYTES) return at
    const length = this.#lengthAt(this.#prefix, 0)
    if (this.#buffer === undefined || this.#buffer.length < length)
      this.#buffer = SPARES.take(length) ?? new Uint8Array(Buffer.allocUnsafeSlow(length).buffer)
    const buffer = this.#buffer
    const filled = this.#partialBytes - PREFIX_BYTES
    const count = Math.min(length - filled, end - at)
    buffer.set(bytes.subarray(at, at + count), filled)
    this.#partialBytes += count
    if (filled + count === length) {
      this.#partialBytes = 0
      this.receiveMessage(buffer, 0, length, false)
      if (this.#buffer === buffer && buffer.length > OWN_BUFFER_BYTES_MAX) {
        this.giveUpBuffer()
        SPARES.give(buffer)
      }
    }
    return at + count
  }

  #lengthAt(bytes: Uint8Array, at: number): number {
    const length = bigEndianAt(bytes, at + 1)
    if (bytes[at] === 0 && length <= this.#messageBytesMax) return length
    throw new CacheError(
      'PROTOCOL_ERROR',
      bytes[at] === 0
        ? `a gRPC message of ${length} bytes exceeds ${this.#messageBytesMax}`
        : 'compressed gRPC messages are not supported: send them uncompressed',
    )
  }
}
