/**
 * gRPC's message framing inside an HTTP/2 stream: a byte 0 (not compressed), the length as a big-endian 32-bit integer,
 * then the message (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md, "Length-Prefixed-Message").
 */

import { CacheError } from '../../kernel/errors.ts'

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

/** Larger buffers are not kept for reuse. */
const SPARE_BYTES_MAX = 512 * 1024

type OpenMessage = (bytes: Uint8Array, start: number, end: number) => Uint8Array

const wholeMessage: OpenMessage = (bytes, start, end) => bytes.subarray(start, end)

/** Extracts messages from the received chunks. A message inside one chunk is a view of it. */
export class MessageReader {
  readonly #messageBytesMax: number
  #chunk: Uint8Array | undefined
  #at = 0
  #end = 0
  readonly #prefix = new Uint8Array(PREFIX_BYTES)
  #prefixBytes = 0
  /** A message that spans chunks, and how much of it has arrived. */
  #message: Uint8Array | undefined
  #messageBytes = 0
  /** The buffer of the last returned message if it spanned chunks, and an unused one. */
  #lent: Uint8Array | undefined
  #spare: Uint8Array | undefined

  constructor(messageBytesMax: number) {
    this.#messageBytesMax = messageBytesMax
  }

  /** Whether the last returned message is a view of its chunk. */
  get isView(): boolean {
    return this.#lent === undefined
  }

  /** Call only when `next` has returned undefined, or after `release`. */
  push(chunk: Uint8Array, start = 0, end: number = chunk.length): void {
    // The `slice` of a Buffer would give those who keep a part of a message no copy.
    this.#chunk =
      chunk instanceof Buffer ? new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length) : chunk
    this.#at = start
    this.#end = end
  }

  /** Lets go of the chunk. @returns the position up to which it was read */
  release(): number {
    this.#chunk = undefined
    return this.#at
  }

  /**
   * Returns the next complete message, if any.
   * @param open makes the view that is returned, so that a caller who wants only a part needs no second one
   * @throws CacheError PROTOCOL_ERROR when it is compressed or too large.
   */
  next(open: OpenMessage = wholeMessage): Uint8Array | undefined {
    const chunk = this.#chunk
    if (chunk === undefined) return undefined
    if (this.#message === undefined) {
      const length = this.#readPrefix(chunk)
      if (length === undefined) return undefined
      this.#lent = undefined
      if (this.#end - this.#at >= length) {
        this.#consume(length)
        return open(chunk, this.#at - length, this.#at)
      }
      this.#lent = this.#buffer(length)
      this.#message = this.#lent.subarray(0, length)
      this.#messageBytes = 0
    }
    const message = this.#message
    const count = Math.min(message.length - this.#messageBytes, this.#end - this.#at)
    message.set(chunk.subarray(this.#at, this.#at + count), this.#messageBytes)
    this.#messageBytes += count
    this.#consume(count)
    if (this.#messageBytes < message.length) return undefined
    this.#message = undefined
    return open(message, 0, message.length)
  }

  /**
   * Releases the last returned message, so that its buffer can be reused. Large values arrive in thousands of such
   * messages a second, and a new buffer for each would overload the garbage collector.
   */
  done(): void {
    const buffer = this.#lent
    if (this.#message !== undefined || buffer === undefined) return
    this.#lent = undefined
    if (buffer.length <= SPARE_BYTES_MAX) this.#spare = buffer
  }

  #buffer(length: number): Uint8Array {
    const spare = this.#spare
    this.#spare = undefined
    if (spare !== undefined && spare.length >= length) return spare
    return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer)
  }

  /** @returns the length of the message, or undefined if the chunk ends within the prefix */
  #readPrefix(chunk: Uint8Array): number | undefined {
    if (this.#prefixBytes === 0 && this.#end - this.#at >= PREFIX_BYTES) {
      this.#at += PREFIX_BYTES
      return this.#length(chunk, this.#at - PREFIX_BYTES)
    }
    while (this.#prefixBytes < PREFIX_BYTES) {
      if (this.#at === this.#end) {
        this.#chunk = undefined
        return undefined
      }
      this.#prefix[this.#prefixBytes++] = chunk[this.#at++] as number
    }
    this.#prefixBytes = 0
    return this.#length(this.#prefix, 0)
  }

  #length(bytes: Uint8Array, at: number): number {
    if (bytes[at] !== 0)
      throw new CacheError(
        'PROTOCOL_ERROR',
        'compressed gRPC messages are not supported: send them uncompressed',
      )
    const length = bigEndianAt(bytes, at + 1)
    if (length > this.#messageBytesMax) {
      throw new CacheError(
        'PROTOCOL_ERROR',
        `a gRPC message of ${length} bytes exceeds ${this.#messageBytesMax}`,
      )
    }
    return length
  }

  #consume(count: number): void {
    this.#at += count
    if (this.#at === this.#end) this.#chunk = undefined
  }
}
