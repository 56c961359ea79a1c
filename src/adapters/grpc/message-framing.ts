/**
 * gRPC's message framing inside an HTTP/2 stream: a byte 0 (not compressed), the length as a big-endian 32-bit integer,
 * then the message (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md, "Length-Prefixed-Message").
 *
 * Small frames share buffers. With a separate buffer for each frame, a node would spend about a quarter of its time on
 * garbage collection.
 */

import { freeBuffer } from '../../kernel/memory/free-buffer.ts'

export const PREFIX_BYTES: number = 5

/** A stream keeps a write buffer of this size for itself. Larger ones come from pools, so that idle streams hold none. */
const OWN_BYTES = 4 * 1024

/** The unused buffers of one size, which all streams share. */
interface Pool {
  readonly bytes: number
  readonly countMax: number
  readonly free: OutBuffer[]
}

/**
 * The sizes double, so that a message that has to wait holds at most twice its size. The largest buffer takes one full
 * response frame, with room for a last value that takes the frame over its target size.
 */
const POOLS: readonly Pool[] = [8, 16, 33, 66, 132, 336].map((kib) => ({
  bytes: kib * 1024,
  countMax: Math.max(8, Math.floor(1024 / kib)),
  free: [],
}))

/** A buffer with consecutive messages that wait to be written. */
interface OutBuffer {
  readonly bytes: Uint8Array
  readonly pool: Pool | undefined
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
  /** The size of the buffers with unwritten messages. */
  heldBytes = 0
  #own: OutBuffer | undefined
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
    this.heldBytes -= buffer.bytes.length
    const { pool } = buffer
    if (pool !== undefined && pool.free.length < pool.countMax) pool.free.push(buffer)
    else if (buffer !== this.#own) freeBuffer(buffer.bytes.buffer)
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
    const last = this.#queue.at(-1)
    const buffer =
      last !== undefined && length <= last.bytes.length - last.used ? last : this.#nextBuffer(length)
    const start = buffer.used
    buffer.used += length
    if (buffer.unwritten++ === 0) this.heldBytes += buffer.bytes.length
    this.#queue.push(buffer)
    return buffer.bytes.subarray(start, start + length)
  }

  #nextBuffer(length: number): OutBuffer {
    if (length <= OWN_BYTES && this.#queue.length === 0) {
      this.#own ??= emptyBuffer(OWN_BYTES)
      return this.#own
    }
    const pool = POOLS.find(({ bytes }) => length <= bytes)
    return pool?.free.pop() ?? emptyBuffer(pool?.bytes ?? length, pool)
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

function emptyBuffer(length: number, pool?: Pool): OutBuffer {
  return { bytes: new Uint8Array(Buffer.allocUnsafeSlow(length).buffer), pool, used: 0, unwritten: 0 }
}
