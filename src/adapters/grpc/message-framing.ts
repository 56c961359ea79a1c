/**
 * gRPC's message framing inside an HTTP/2 stream: a byte 0 (not compressed), the length as a big-endian 32-bit integer,
 * then the message (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md, "Length-Prefixed-Message").
 */

export const PREFIX_BYTES: number = 5

/**
 * Initial size. Buffers double until they have room for several messages of the size that did not fit. So the one large
 * message of an idle client, its topology, does not leave a large buffer behind.
 */
const BUFFER_BYTES_MIN = 4 * 1024
const BUFFER_BYTES_MAX = 128 * 1024
const MESSAGES_PER_BUFFER = 8

/** Unused buffers of one size. All streams share them, so that an idle stream holds none. */
class Spares {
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

  /** @returns false if the buffer has another size */
  give(buffer: OutBuffer): boolean {
    if (buffer.bytes.length !== this.bytes) return false
    if (this.#free.length < this.#countMax) this.#free.push(buffer)
    return true
  }
}

/** For a burst of frames, and for a full response with its last value. */
const BURSTS = new Spares(BUFFER_BYTES_MAX, 16)
const RESPONSES = new Spares(336 * 1024, 8)
/** Marks a writer that has returned its buffer to BURSTS. */
const RETURNED = emptyBuffer(0)

/** A buffer with consecutive messages that wait to be written. */
interface OutBuffer {
  readonly bytes: Uint8Array
  used: number
  /** Messages in it that are not written yet. */
  unwritten: number
}

/**
 * Writes messages with their prefixes into reusable memory. New memory for each message would be outside V8's young
 * generation, where every 8 MiB starts a collection of the whole heap, several times a second on a busy node.
 */
export class MessageWriter {
  #buffer: OutBuffer = emptyBuffer(0)
  #spare: OutBuffer | undefined
  /** The buffers of unwritten messages, in order. */
  readonly #queue: OutBuffer[] = []
  /** Must be called once per message, in order, when its bytes are no longer needed. */
  readonly written = (): void => {
    const buffer = this.#queue.shift()
    if (buffer === undefined || --buffer.unwritten > 0) return
    buffer.used = 0
    if (buffer === this.#buffer && buffer.bytes.length === BURSTS.bytes) this.#buffer = RETURNED
    if (buffer === this.#buffer || BURSTS.give(buffer) || RESPONSES.give(buffer)) return
    if (buffer.bytes.length < BUFFER_BYTES_MAX) this.#spare = buffer
  }

  /**
   * Returns a copy of the message with its prefix, or the start of a message of which `moreBytes` follow.
   * @param headroom bytes that are left free before the prefix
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

/** The unsigned 32-bit integer at `at`. The caller has checked that its four bytes are there. */
export function bigEndianAt(bytes: Uint8Array, at: number): number {
  let value = 0
  for (let i = 0; i < 4; i++) value = (value << 8) | (bytes[at + i] as number)
  return value >>> 0
}

function emptyBuffer(length: number): OutBuffer {
  return { bytes: new Uint8Array(Buffer.allocUnsafeSlow(length).buffer), used: 0, unwritten: 0 }
}
