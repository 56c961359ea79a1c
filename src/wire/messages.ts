/**
 * Messages that a node passes on to a subscriber (docs/internals/wire-format.md, "Messages").
 *
 * ```
 * MESSAGE := type(0x87) item*
 * item := subscription:varint lost:varint message?     the message is missing if `lost` is not 0
 * message := partition:varint term:varint channel:blob codec:u8 value:blob
 * ```
 * A node encodes a message once, for all its subscribers.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'

/** Largest message, in encoded bytes. */
export const MESSAGE_BYTES_MAX: number = 64 * 1024

/**
 * The first protocol version that can count the subscribers of a channel. Each subscription has a weight, which is the
 * number of subscribers that share it.
 */
export const WEIGHTS_VERSION = 10

/** A message as a client receives it. Channel and value are offsets into the frame. */
export interface ReceivedMessage {
  partition: number
  /**
   * Identifies the term of the primary that forwarded this message. It is the partition epoch in which that primary
   * began to serve.
   */
  term: number
  channelStart: number
  channelEnd: number
  codec: number
  valueStart: number
  valueEnd: number
}

/**
 * Encodes a published message for delivery to subscribers.
 * @param w an empty writer, which can be reused for the next message
 * @param value the codec byte and blob, as in PUBLISH
 */
export function encodeMessage(
  w: ByteWriter,
  partition: number,
  term: number,
  channel: Uint8Array,
  value: Uint8Array,
): Uint8Array {
  w.varint(partition)
  w.varint(term)
  w.blob(channel)
  w.raw(value)
  return w.take()
}

export function readMessage(r: ByteReader, into: ReceivedMessage): void {
  into.partition = r.varint()
  into.term = r.varint()
  const channelBytes = r.varint()
  into.channelStart = r.skip(channelBytes)
  into.channelEnd = r.at
  into.codec = r.uint8()
  const valueBytes = r.varint()
  into.valueStart = r.skip(valueBytes)
  into.valueEnd = r.at
}
