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
export const MESSAGE_BYTES_MAX: number = 4 * 1024 * 1024

/** A *signal* is encoded as a message without a channel, and has one of these numbers in the place of the codec. */
export const Signal = {
  /** The value belongs in front of the value of the stream's next message. */
  piece: 0,
  /** The primary's term has ended. The value is the last partition epoch of that term. */
  ended: 1,
  /** The primary begins to pass messages on. The value is the last epoch in which another primary may have done so. */
  opened: 2,
} as const

export const NO_CHANNEL: Uint8Array = new Uint8Array(0)

export function encodeSignal(
  w: ByteWriter,
  partition: number,
  term: number,
  signal: number,
  epoch: number,
): Uint8Array {
  writeMessageStart(w, partition, term, NO_CHANNEL)
  w.uint8(signal)
  w.varint(4)
  w.uint32(epoch)
  return w.take()
}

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
  writeMessageStart(w, partition, term, channel)
  w.raw(value)
  return w.take()
}

export function writeMessageStart(w: ByteWriter, partition: number, term: number, channel: Uint8Array): void {
  w.varint(partition)
  w.varint(term)
  w.blob(channel)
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
