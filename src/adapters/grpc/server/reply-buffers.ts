/**
 * Sends a unary reply with large values, and frees each of its buffers after its last use. Buffers that wait for a
 * caller reach V8's old generation, where their garbage would make a full node evict entries.
 */

import { Metadata, type ServerUnaryCall, type sendUnaryData, status } from '@grpc/grpc-js'
import { freeBytes } from '../../../kernel/memory/free-buffer.ts'
import { noteAllocated } from '../../system/allocated-bytes.ts'
import { PREFIX_BYTES, writeMessage } from '../message-framing.ts'
import { streamOf } from './http2-server.ts'

/** Smaller replies are left to grpc-js, and smaller buffers to the garbage collector. */
const LARGE_BYTES = 16 * 1024
const NOTHING = new Uint8Array(0)

export class ReplyBuffers {
  readonly #values: Uint8Array[] = []
  #valueBytes = 0

  /** Takes over the bytes of a value, which nothing but the reply may use from now on. */
  readonly own = (bytes: Uint8Array): void => {
    this.#valueBytes += bytes.length
    if (bytes.length > LARGE_BYTES) this.#values.push(bytes)
  }

  get isLarge(): boolean {
    return this.#valueBytes > LARGE_BYTES
  }

  free(): void {
    if (this.isLarge) noteAllocated(this.#valueBytes)
    for (const bytes of this.#values) freeBytes(bytes)
  }
}

/** Writes the encoded reply and ends the call. grpc-js would copy the reply into a buffer that is out of reach. */
export function sendAndFree(
  call: ServerUnaryCall<object, object>,
  message: Uint8Array,
  end: sendUnaryData<object>,
): void {
  const stream = streamOf(call)
  if (call.cancelled || !stream.writable || stream.closed) {
    freeBytes(message)
    return
  }
  const prefix = Buffer.allocUnsafe(PREFIX_BYTES)
  writeMessage(prefix, 0, NOTHING, message.length)
  call.sendMetadata(new Metadata())
  stream.cork()
  stream.write(prefix)
  stream.write(message, (error) => {
    // The socket may still read the bytes of a stream that has ended early (../pending-write.ts).
    if (error || stream.destroyed || stream.closed) return
    freeBytes(message)
    // In place of an error, grpc-js accepts any status, and then sends no message of its own.
    end({ code: status.OK, details: 'OK' })
  })
  stream.uncork()
}
