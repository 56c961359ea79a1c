/**
 * Splits received chunks into gRPC messages (message-framing.ts). A message that lies within one chunk is delivered
 * without being copied. `ExchangeStream` extends this class instead of holding a reader, which saves an object access
 * per message.
 */

import { CacheError } from '../../kernel/errors.ts'
import { ALLOWANCE_BYTES } from '../../kernel/memory/connection-budget.ts'
import { OWN_BUFFER_BYTES_MAX, SPARES } from '../../kernel/memory/spare-buffers.ts'
import { bigEndianAt, PREFIX_BYTES } from './message-framing.ts'

export abstract class MessageReader {
  /** The length of the message that is being assembled, or 0. */
  protected assemblingBytes = 0
  readonly #messageBytesMax: number
  /** The number of bytes received so far of a message that spans chunks, including its prefix. */
  #partialBytes = 0
  readonly #prefix = new Uint8Array(PREFIX_BYTES)
  /**
   * The buffer that assembles a message that spans chunks. The buffer is reused, because large values produce thousands
   * of such messages per second.
   */
  #buffer: Uint8Array | undefined

  constructor(messageBytesMax: number) {
    this.#messageBytesMax = messageBytesMax
  }

  get missingBytes(): number {
    return this.assemblingBytes === 0 ? 0 : PREFIX_BYTES + this.assemblingBytes - this.#partialBytes
  }

  /** Returns whether a message that spans chunks may get a large buffer. If not, `isReading` must turn false. */
  protected abstract mayAssemble(): boolean
  /** Returns whether the next message may be delivered. */
  protected abstract isReading(): boolean
  /**
   * Receives a message, whose bytes are valid only until this method returns.
   * @param isInChunk false if the bytes are in the reader's own buffer. The receiver may keep that buffer by calling
   * `giveUpBuffer`.
   */
  protected abstract receiveMessage(bytes: Uint8Array, start: number, end: number, isInChunk: boolean): void

  protected giveUpBuffer(): void {
    this.#buffer = undefined
  }

  /**
   * Delivers the messages in a chunk.
   * @returns the position up to which the chunk was read
   * @throws CacheError PROTOCOL_ERROR if a message is compressed or too large, or any error from `receiveMessage`
   */
  protected readMessages(chunk: Uint8Array, start: number, end: number): number {
    // Convert a Buffer to a plain Uint8Array. Receivers call `slice` to copy a part of a message, but a Buffer's
    // `slice` does not copy.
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
    if (this.#buffer === undefined || this.#buffer.length < length) {
      // Ask only once a byte of the message is there, because the rest of this chunk is what brings the reader back.
      if (length > ALLOWANCE_BYTES && (at === end || !this.mayAssemble())) return at
      this.#buffer = length > OWN_BUFFER_BYTES_MAX ? SPARES.take(length) : new Uint8Array(length)
    }
    this.assemblingBytes = length
    const buffer = this.#buffer
    const filled = this.#partialBytes - PREFIX_BYTES
    const count = Math.min(length - filled, end - at)
    buffer.set(bytes.subarray(at, at + count), filled)
    this.#partialBytes += count
    if (filled + count === length) {
      this.#partialBytes = 0
      this.assemblingBytes = 0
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
