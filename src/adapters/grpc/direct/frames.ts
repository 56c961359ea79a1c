/**
 * The frames of ringcache's own minimal HTTP/2 implementation (RFC 9113). A connection has only one stream, so the
 * header blocks are constants, which the receiver compares without decoding them. Existing releases depend on these
 * exact bytes, so any change requires a new value for `Setting.direct`.
 */

import type { StreamService } from '../../../wire/transport.ts'
import { EXCHANGE_PATHS } from '../channel-options.ts'

export const HEADER_BYTES: number = 9
export const Type = {
  data: 0x0,
  headers: 0x1,
  settings: 0x4,
  ping: 0x6,
  goAway: 0x7,
  windowUpdate: 0x8,
} as const
const Flag = { endStream: 0x1, ack: 0x1, endHeaders: 0x4 } as const
/** The identifiers of the connection and of its one stream. */
export const CONNECTION: number = 0
export const STREAM: number = 1
/** The initial flow-control window of each direction. */
export const INITIAL_WINDOW_BYTES: number = 65_535
/**
 * The largest frame size that HTTP/2 allows. The receiver does not buffer whole DATA frames, so a large size costs no
 * memory.
 */
export const FRAME_BYTES_MAX: number = 2 ** 24 - 1
/** The longest payload of a frame other than DATA. */
export const CONTROL_BYTES_MAX: number = 1024

/**
 * The identifiers of HTTP/2 settings. `direct` is specific to ringcache: other implementations ignore it (RFC 9113,
 * section 6.5.2), and proxies do not forward it.
 */
const Setting = { enablePush: 0x2, maxFrameSize: 0x5, direct: 0xf0ca } as const
export const ErrorCode = { protocolError: 0x1, enhanceYourCalm: 0xb } as const

/** Both ends begin with these settings. */
export const SETTINGS: Buffer = settings(
  [Setting.direct, 1],
  [Setting.enablePush, 0],
  [Setting.maxFrameSize, FRAME_BYTES_MAX],
)
export const SETTINGS_ACK: Buffer = frame(Type.settings, Flag.ack, CONNECTION)
export const OFFER: Buffer = Buffer.concat([Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'), SETTINGS])
export const RESPONSE: Buffer = headers(0, { ':status': '200', 'content-type': 'application/grpc' })
/** The frames that finish a stream. The accepting end sends TRAILERS, and the dialling end sends END_OF_DATA. */
export const TRAILERS: Buffer = headers(Flag.endStream, { 'grpc-status': '0' })
export const END_OF_DATA: Buffer = frame(Type.data, Flag.endStream, STREAM)
/** Widens only the window of the connection, by one byte. ringcache ignores that, and nobody has to answer. */
export const SIGN_OF_LIFE: Buffer = frame(Type.windowUpdate, 0, CONNECTION, Uint8Array.of(0, 0, 0, 1))
export const PING: Buffer = frame(Type.ping, 0, CONNECTION, Buffer.alloc(8))
export const PING_ACK: Buffer = frame(Type.ping, Flag.ack, CONNECTION, Buffer.alloc(8))

/**
 * Builds the HTTP/2 request that opens the stream, which is sent once the node's SETTINGS have arrived. The scheme and
 * host are constants, because the node ignores them and no proxy sees this request.
 */
export function request(service: StreamService): Buffer {
  const fields = {
    ':method': 'POST',
    ':scheme': 'http',
    ':path': EXCHANGE_PATHS[service],
    ':authority': 'ringcache',
    'content-type': 'application/grpc',
    te: 'trailers',
  }
  return Buffer.concat([SETTINGS_ACK, headers(0, fields)])
}

/** Builds WINDOW_UPDATE frames for the connection and for its stream, whose windows always grow together. */
export function windowUpdates(bytes: number): Buffer {
  const increment = Buffer.alloc(4)
  increment.writeUInt32BE(bytes)
  return Buffer.concat([CONNECTION, STREAM].map((id) => frame(Type.windowUpdate, 0, id, increment)))
}

export function goAway(code: number, lastStream: number, reason: string): Buffer {
  const payload = Buffer.concat([Buffer.alloc(8), Buffer.from(reason)]).subarray(0, CONTROL_BYTES_MAX)
  payload.writeUInt32BE(lastStream, 0)
  payload.writeUInt32BE(code, 4)
  return frame(Type.goAway, 0, CONNECTION, payload)
}

/**
 * Builds the SETTINGS and GOAWAY frames with which a node refuses a connection. Both node:http2 and ringcache's own
 * HTTP/2 implementation understand these frames.
 */
export function refusalOfConnection(reason: string): Buffer {
  return Buffer.concat([SETTINGS, goAway(ErrorCode.enhanceYourCalm, 0, reason)])
}

/** Writes a frame header into the first HEADER_BYTES of `target`. */
export function writeHeader(
  target: Uint8Array,
  length: number,
  type: number,
  flags: number,
  id: number,
): void {
  target[0] = length >>> 16
  target[1] = length >>> 8
  target[2] = length
  target[3] = type
  target[4] = flags
  target[5] = target[6] = target[7] = 0
  target[8] = id
}

function frame(type: number, flags: number, id: number, payload: Uint8Array = Buffer.alloc(0)): Buffer {
  const bytes = Buffer.alloc(HEADER_BYTES + payload.length)
  writeHeader(bytes, payload.length, type, flags, id)
  bytes.set(payload, HEADER_BYTES)
  return bytes
}

function settings(...pairs: readonly (readonly [id: number, value: number])[]): Buffer {
  const payload = Buffer.alloc(6 * pairs.length)
  for (const [index, [id, value]] of pairs.entries())
    payload.writeUInt32BE(value, payload.writeUInt16BE(id, 6 * index))
  return frame(Type.settings, 0, CONNECTION, payload)
}

/**
 * Builds a HEADERS frame of literal fields without indexing or Huffman coding (RFC 7541, section 6.2.2). Each name and
 * value must be shorter than 127 bytes.
 */
function headers(flags: number, fields: Readonly<Record<string, string>>): Buffer {
  const sized = (text: string): string => String.fromCharCode(text.length) + text
  const block = Object.entries(fields).map(([name, value]) => `\0${sized(name)}${sized(value)}`)
  return frame(Type.headers, Flag.endHeaders | flags, STREAM, Buffer.from(block.join(''), 'latin1'))
}
