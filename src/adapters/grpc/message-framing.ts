/**
 * gRPC's message framing inside an HTTP/2 stream: a byte 0 (not compressed), the length as a big-endian 32-bit integer,
 * then the message (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md, "Length-Prefixed-Message").
 */

export const PREFIX_BYTES: number = 5

/**
 * The initial size of a write buffer. Whenever a message does not fit, the size is at most doubled, until a buffer
 * holds MESSAGES_PER_BUFFER such messages. Growth is gradual so that a single large message, such as the topology, does
 * not leave an idle stream with a large buffer.
 */
const BUFFER_BYTES_MIN = 4 * 1024
const BUFFER_BYTES_MAX = 128 * 1024
const MESSAGES_PER_BUFFER = 8

/** A pool of unused buffers of one size. All streams share the pool, so that an idle stream holds no such buffer. */
class OutBufferPool {
  readonly bytes: number
  readonly #countMax: number
  readonly #free: OutBuffer[] = []

  constructor(bytes: number, countMax: number) {
    this.bytes = bytes
    this.#countMax = countMax
  }

  take(): OutBuffer {
    return this.#free.pop() ?? emptyBuffer(this.bytes)
  }

  /**
   * Returns a buffer to the pool.
   * @returns false if the buffer's size does not match the pool
   */
  give(buffer: OutBuffer): boolean {
    if (buffer.bytes.length !== this.bytes) return false
    if (this.#free.length < this.#countMax) this.#free.push(buffer)
    return true
  }
}

/**
 * The shared buffer pools. A BURSTS buffer holds many small frames that are sent in quick succession. A RESPONSES
 * buffer holds one full response frame, with room for a last value that takes the frame over its target size.
 */
const BURSTS = new OutBufferPool(BUFFER_BYTES_MAX, 16)
const RESPONSES = new OutBufferPool(336 * 1024, 8)
/** An empty placeholder, which a writer holds after it has given its buffer back to the BURSTS pool. */
const RETURNED = emptyBuffer(0)

/** A buffer with consecutive messages that wait to be written. */
interface OutBuffer {
  readonly bytes: Uint8Array
  used: number
  /** The number of messages in this buffer that have not been written yet. */
  unwritten: number
}

/**
 * Writes messages with their gRPC prefixes into reusable buffers. A new buffer for each message would be allocated
 * outside V8's young generation. Every 8 MiB of such memory triggers a full garbage collection, which would happen
 * several times a second on a busy node.
 */
export class MessageWriter {
  #buffer: OutBuffer = emptyBuffer(0)
  #spare: OutBuffer | undefined
  /** The buffers of unwritten messages, in order. */
  readonly #queue: OutBuffer[] = []
  /**
   * Releases the memory of the oldest message. Call this function once per message, in order, when the message's bytes
   * are no longer needed.
   */
  readonly written = (): void => {
    const buffer = this.#queue.shift()
    if (buffer === undefined || --buffer.unwritten > 0) return
    buffer.used = 0
    if (buffer === this.#buffer && buffer.bytes.length === BURSTS.bytes) this.#buffer = RETURNED
    if (buffer === this.#buffer || BURSTS.give(buffer) || RESPONSES.give(buffer)) return
    if (buffer.bytes.length < BUFFER_BYTES_MAX) this.#spare = buffer
  }

  /**
   * Returns a copy of `message` with its gRPC prefix. The length in the prefix includes `moreBytes` further bytes,
   * which the caller sends separately.
   * @param headroom the number of bytes to leave free before the prefix
   */
  frame(message: Uint8Array, moreBytes = 0, headroom = 0): Uint8Array {
    const framed = this.#take(headroom + PREFIX_BYTES + message.length)
    writeMessage(framed, headroom, message, moreBytes)
    return framed
  }

  #take(length: number): Uint8Array {
    let buffer = this.#buffer
    if (length > BUFFER_BYTES_MAX) {
      buffer = length <= RESPONSES.bytes ? RESPONSES.take() : emptyBuffer(length)
    } else if (length > buffer.bytes.length - buffer.used) {
      buffer = this.#nextBuffer(length)
      this.#buffer = buffer
    }
    const start = buffer.used
    buffer.used += length
    buffer.unwritten++
    this.#queue.push(buffer)
    return buffer.bytes.subarray(start, start + length)
  }

  #nextBuffer(length: number): OutBuffer {
    if (this.#buffer === RETURNED && length > BUFFER_BYTES_MIN) return BURSTS.take()
    const spare = this.#spare
    this.#spare = undefined
    if (spare !== undefined && length <= spare.bytes.length) return spare
    const ample = Math.max(
      BUFFER_BYTES_MIN,
      Math.min(MESSAGES_PER_BUFFER * length, 2 * this.#buffer.bytes.length),
    )
    return ample >= BUFFER_BYTES_MAX ? BURSTS.take() : emptyBuffer(Math.max(length, ample))
  }
}

/** Copies the message with its prefix into `target`. */
export function writeMessage(target: Uint8Array, at: number, message: Uint8Array, moreBytes: number): void {
  const length = message.length + moreBytes
  target[at] = 0
  target[at + 1] = length >>> 24
  target[at + 2] = length >>> 16
  target[at + 3] = length >>> 8
  target[at + 4] = length
  target.set(message, at + PREFIX_BYTES)
}

/** Reads the big-endian unsigned 32-bit integer at `at`. The caller must ensure that all four bytes exist. */
export function bigEndianAt(bytes: Uint8Array, at: number): number {
  let value = 0
  for (let i = 0; i < 4; i++) value = (value << 8) | (bytes[at + i] as number)
  return value >>> 0
}

function emptyBuffer(length: number): OutBuffer {
  return { bytes: new Uint8Array(Buffer.allocUnsafeSlow(length).buffer), used: 0, unwritten: 0 }
}
