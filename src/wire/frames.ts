/**
 * The envelope of all messages on an `Exchange` stream (docs/internals/wire-format.md, "Frames").
 *
 * Each gRPC message is the protobuf message `Frame { bytes body = 1 }`, so that any gRPC stack can transport it. The
 * first byte of the body is the frame's type. A writer reserves room for protobuf's tag and length before the body, so
 * that a finished frame is sent without a copy. The length is a varint padded to five bytes, which protobuf allows.
 */

import type { ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { FrameStream } from './transport.ts'

/**
 * The protocol versions of this release. A node and a client use the highest that both support. The lowest is the
 * highest version of the previous release.
 */
export const PROTOCOL_VERSION_MIN: number = 13
export const PROTOCOL_VERSION_MAX: number = 14

/** Bytes before a frame's body: protobuf's tag and padded length. */
export const FRAME_HEADROOM: number = 6
/** Largest accepted body, in bytes. Larger values are sent in chunks. */
export const FRAME_BYTES_MAX: number = 1024 * 1024
/**
 * The largest accepted body of a RESPONSE frame. It exceeds FRAME_BYTES_MAX, because a response may end with a value of
 * up to MEDIUM_VALUE_BYTES_MAX.
 */
export const RESPONSE_BYTES_MAX: number = 2 * 1024 * 1024
/**
 * No more operations are added to a request frame once its body has this many bytes. The size is below the 64 KiB
 * HTTP/2 flow-control window of a grpc-js server, so that a frame never waits for a window update.
 */
export const REQUEST_FRAME_BYTES_TARGET: number = 56 * 1024
/** No more results are added to a response frame once its body has this many bytes. */
export const RESPONSE_FRAME_BYTES_TARGET: number = 256 * 1024
/** The largest value that is embedded in a request or a log record, in bytes. Larger values are sent in chunks. */
export const INLINE_VALUE_BYTES_MAX: number = 64 * 1024
/**
 * The maximum size of a *medium* value. Such a value is too large to be inline (INLINE_VALUE_BYTES_MAX), but still
 * travels on the same stream as small operations, which saves a round trip at each hop. Larger values would delay those
 * operations, so they use separate bulk streams.
 */
export const MEDIUM_VALUE_BYTES_MAX: number = 1024 * 1024
/**
 * The maximum total bytes of medium-sized values in flight on one stream, which these values share with small
 * operations.
 */
export const MEDIUM_UNDER_WAY_BYTES_MAX: number = 2 * MEDIUM_VALUE_BYTES_MAX
/** Chunk size of large values from client to node and between nodes, in bytes. */
export const UPLOAD_CHUNK_BYTES: number = 60 * 1024
/** The chunk size in bytes for large values from node to client, and for medium-sized values between nodes. */
export const DOWNLOAD_CHUNK_BYTES: number = 256 * 1024

/**
 * The frame types, stored in the first byte of a body. The side that opened the stream sends the types below 0x80, and
 * the accepting side sends the types from 0x80 on. 0x27 and 0xa7 are reserved, and no release sends them.
 */
export const FrameType = {
  hello: 0x01,
  request: 0x02,
  upload: 0x03,
  cancel: 0x04,
  uploadDrop: 0x05,
  used: 0x06,
  noticesAck: 0x07,
  /** Replaces the client's token. */
  token: 0x08,
  /** LOCATE, RELAY and the frames of tunnels are described in tunnel.ts. */
  locate: 0x09,
  relay: 0x0a,
  /** The Redis commands that a proxy keeps refusing. */
  refused: 0x0b,

  /** TUNNEL_DATA is sent by either side. */
  tunnelData: 0x7d,
  /** PING and PONG are sent by either side, and handled by the transport (adapters/grpc/stream-pings.ts). */
  ping: 0x7e,
  pong: 0x7f,

  peerHello: 0x21,
  replicate: 0x22,
  stage: 0x23,
  stageDrop: 0x24,
  peerProof: 0x25,
  /** Nodes exchange the logical timestamps of tag invalidations with this frame and `heldInvalidationStamps`. */
  invalidationStamps: 0x26,
  ask: 0x28,
  fetchTail: 0x29,
  syncBegin: 0x2a,
  syncIds: 0x2b,
  syncRange: 0x2c,
  syncEnd: 0x2d,
  compare: 0x2e,
  silence: 0x2f,
  verify: 0x20,
  /** Carries the medium-sized value of a log record. */
  recordValue: 0x3a,
  tunnelCaller: 0x3b,
  uses: 0x3c,

  prepare: 0x30,
  acceptValue: 0x31,
  contact: 0x32,
  propose: 0x33,
  decided: 0x34,
  fetch: 0x35,
  record: 0x36,
  found: 0x37,
  loadedPositions: 0x38,
  call: 0x39,

  gossipPing: 0x40,
  gossipPingRequest: 0x41,
  gossipUpdates: 0x42,
  gossipPush: 0x43,

  welcome: 0x81,
  response: 0x82,
  value: 0x83,
  topology: 0x84,
  goAway: 0x85,
  topologyChange: 0x86,
  /** Delivers published messages to a subscriber. */
  message: 0x87,
  /** Announces whether the node currently refuses calls. */
  refusing: 0x88,
  located: 0x89,
  tunnelOpen: 0x8a,
  error: 0x8f,

  peerWelcome: 0xa1,
  ack: 0xa2,
  staged: 0xa3,
  resume: 0xa4,
  peerChallenge: 0xa5,
  positions: 0xa8,
  tail: 0xa9,
  syncState: 0xaa,
  compared: 0xab,
  syncHeld: 0xac,
  silent: 0xad,
  heldInvalidationStamps: 0xae,
  memoryQuota: 0xaf,
  verified: 0xa0,

  vote: 0xb0,
  contacted: 0xb2,
  fetched: 0xb4,
  fetchedRecord: 0xb5,
  founded: 0xb7,
  called: 0xb9,

  gossipAck: 0xc0,
  gossipNack: 0xc1,
  gossipPull: 0xc3,
} as const
export type FrameType = (typeof FrameType)[keyof typeof FrameType]

const KNOWN_TYPES: ReadonlySet<number> = new Set(Object.values(FrameType))

/**
 * Returns the error for a frame type that is unknown or not allowed at this point.
 * @param where a phrase for the message, such as `on the lane control`
 */
export function unexpectedFrame(type: number | undefined, where: string): CacheError {
  const name = `frame type 0x${(type ?? 0).toString(16)}`
  return KNOWN_TYPES.has(type ?? 0)
    ? new CacheError('PROTOCOL_ERROR', `${name} does not belong ${where}`)
    : new CacheError(
        'PROTOCOL_ERROR',
        `${name} ${where} is unknown here: if a newer release sent it, upgrade this node`,
      )
}

/**
 * Returns whether the bytes of this frame type are valid only during the call that delivers them, so that the receiver
 * must copy whatever it keeps. This applies to requests, responses, the log, and the chunks of large values, of
 * partitions and of tunnels. The simulated network overwrites such frames after the call.
 */
export function isLent(type: number | undefined): boolean {
  return (
    type === FrameType.request ||
    type === FrameType.response ||
    type === FrameType.replicate ||
    type === FrameType.ack ||
    type === FrameType.invalidationStamps ||
    type === FrameType.upload ||
    type === FrameType.stage ||
    type === FrameType.recordValue ||
    type === FrameType.value ||
    type === FrameType.syncRange ||
    type === FrameType.tunnelData
  )
}

/** Starts a frame in `writer`, which is cleared first. */
export function beginFrame(writer: ByteWriter, type: FrameType): void {
  writer.clear()
  writer.reserve(FRAME_HEADROOM + 1)
  writer.length = FRAME_HEADROOM
  writer.uint8(type)
}

/**
 * Completes the frame and returns a copy of its bytes, including the envelope. The writer can then be reused.
 * @param moreBytes length of the rest of the body, which is sent in separate parts
 */
export function finishFrame(writer: ByteWriter, moreBytes = 0): Uint8Array {
  const message = writer.take()
  sealFrame(message, moreBytes)
  return message
}

/**
 * Completes the frame and sends it. The writer can then be reused.
 * @returns false if the stream's buffer is above its high-water mark
 */
export function sendFrame(stream: FrameStream, writer: ByteWriter): boolean {
  const message = stream.copies === true ? writer.lend() : writer.take()
  sealFrame(message)
  return stream.send(message)
}

/** Joins `head` and `parts` into one frame. */
export function joinFrame(head: Uint8Array, parts: readonly Uint8Array[]): Uint8Array {
  const message = new Uint8Array(parts.reduce((bytes, part) => bytes + part.length, head.length))
  message.set(head)
  let at = head.length
  for (const part of parts) {
    message.set(part, at)
    at += part.length
  }
  return message
}

/**
 * Writes the protobuf tag and length into the first FRAME_HEADROOM bytes of `message`.
 * @param moreBytes the length of the rest of the body, which is sent after `message`
 */
export function sealFrame(message: Uint8Array, moreBytes = 0): void {
  const bodyBytes = message.length - FRAME_HEADROOM + moreBytes
  message[0] = 0x0a
  message[1] = (bodyBytes & 0x7f) | 0x80
  message[2] = ((bodyBytes >>> 7) & 0x7f) | 0x80
  message[3] = ((bodyBytes >>> 14) & 0x7f) | 0x80
  message[4] = ((bodyBytes >>> 21) & 0x7f) | 0x80
  message[5] = bodyBytes >>> 28
}

/**
 * The body inside a serialized `Frame` message, as a view. Accepts the length in any varint form.
 * @throws CacheError PROTOCOL_ERROR when the bytes are not exactly one `body` field, or the body is empty or too large
 */
export function openFrame(message: Uint8Array, start = 0, end: number = message.length): Uint8Array {
  let at = start + 1
  let bodyBytes = 0
  if (end - start < 3 || message[start] !== 0x0a)
    throw new CacheError('PROTOCOL_ERROR', 'not a Frame message')
  for (let factor = 1; ; factor *= 128) {
    const byte = message[at++]
    if (byte === undefined || at > end || factor > 2 ** 28)
      throw new CacheError('PROTOCOL_ERROR', 'the length of a Frame is malformed')
    bodyBytes += (byte & 0x7f) * factor
    if (byte < 0x80) break
  }
  if (bodyBytes !== end - at || bodyBytes === 0) {
    throw new CacheError('PROTOCOL_ERROR', 'a Frame must hold exactly one non-empty body')
  }
  const bytesMax = message[at] === FrameType.response ? RESPONSE_BYTES_MAX : FRAME_BYTES_MAX
  if (bodyBytes > bytesMax) {
    throw new CacheError('PROTOCOL_ERROR', `a frame of ${bodyBytes} bytes exceeds ${bytesMax}`)
  }
  return message.subarray(at, end)
}
