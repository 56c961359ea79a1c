/**
 * Encodes the handshake between a client and a node (docs/internals/wire-format.md, "Handshake"). The client begins
 * each stream by sending the protocol versions that it supports. The node answers with the chosen version, its
 * identity, its limits and the topology, or with an error frame.
 */

import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError, ERROR_KINDS, type ErrorCode, errorCodeFromWire } from '../kernel/errors.ts'
import { beginFrame, FrameType, finishFrame, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from './frames.ts'
import {
  blob,
  encodeFrame,
  flag,
  hex,
  type Layout,
  rounded,
  struct,
  text,
  uint16,
  varint,
} from './layouts.ts'

/**
 * The magic number at the start of HELLO, "RC" as a little-endian 16-bit integer. It lets a node tell an unrelated
 * program from an outdated ringcache client.
 */
const MAGIC = 0x4352

/** Longest token, in bytes. */
export const TOKEN_BYTES_MAX = 32_768

export interface Hello {
  readonly versionMin: number
  readonly versionMax: number
  readonly lane: 'operations' | 'bulk'
  /** The session id: 64 random bits as 16 hex digits. All streams from one client to one node share this id. */
  readonly session: string
  /**
   * A number that increases with each stream of the session. A newer stream replaces the session's older streams for
   * the same class of traffic (`lane`).
   */
  readonly streamNumber: number
  /** The cluster this client expects, as 32 hex digits; empty before the first contact. */
  readonly clusterId: string
  /** The client's name as shown to operators, at most 128 bytes long. */
  readonly clientName: string
  readonly token: string
  /** Default timeout of operations, in milliseconds. */
  readonly timeoutMs: number
  /**
   * An id of 16 hex digits that the client sends to all nodes, so that operators can recognize the same client on
   * different nodes. The id is optional.
   */
  readonly clientId?: string
}

export interface Welcome {
  readonly version: number
  readonly clusterId: string
  readonly nodeId: string
  readonly incarnation: string
  readonly keyBytesMax: number
  readonly valueBytesMax: number
  /** The maximum total size of unanswered requests on this stream. */
  readonly creditBytes: number
  /** The maximum number of unanswered operations on this stream. */
  readonly operationsMax: number
  /** The topology, encoded for clients (topology/codec.ts). It is empty until the cluster has committed a topology. */
  readonly topology: Uint8Array
  /**
   * The size of the largest value that may use this stream instead of a bulk stream. It is sent only on the
   * `operations` lane.
   */
  readonly mediumBytesMax?: number | undefined
  /**
   * Whether the node currently refuses calls, as in a REFUSING frame. It is sent only on the `operations` lane.
   */
  readonly isRefusing?: boolean
}

/** The layout of a session id. */
export const SESSION: Layout<string> = hex(8)

/**
 * The layout of the HELLO fields after the version range. Lane code 1 means `bulk`, and any other code means
 * `operations`.
 */
const HELLO = struct<Omit<Hello, 'versionMin' | 'versionMax' | 'clientId'>>({
  lane: {
    write: (w, lane) => w.uint8(lane === 'bulk' ? 1 : 0),
    read: (r) => (r.uint8() === 1 ? 'bulk' : 'operations'),
  },
  session: SESSION,
  streamNumber: varint,
  clusterId: text(64),
  clientName: text(128),
  token: text(TOKEN_BYTES_MAX),
  timeoutMs: rounded(Math.ceil),
})

const WELCOME = struct<Omit<Welcome, 'mediumBytesMax' | 'isRefusing'>>({
  version: uint16,
  clusterId: text(64),
  nodeId: text(256),
  incarnation: text(64),
  keyBytesMax: varint,
  valueBytesMax: varint,
  creditBytes: varint,
  operationsMax: varint,
  topology: blob,
})

export function encodeHello(hello: Hello): Uint8Array {
  const w = new ByteWriter(256)
  beginFrame(w, FrameType.hello)
  for (const word of [MAGIC, hello.versionMin, hello.versionMax]) w.uint16(word)
  HELLO.write(w, hello)
  if (hello.clientId !== undefined) SESSION.write(w, hello.clientId)
  return finishFrame(w)
}

/**
 * Decodes a HELLO frame.
 * @param r positioned after the type byte
 * @throws CacheError PROTOCOL_ERROR, or VERSION_MISMATCH with the version ranges of both sides
 */
export function decodeHello(r: ByteReader): Hello {
  if (r.uint16() !== MAGIC) throw new CacheError('PROTOCOL_ERROR', 'the first frame is not a ringcache HELLO')
  const versionMin = r.uint16()
  const versionMax = r.uint16()
  negotiate(versionMin, versionMax)
  const hello = { versionMin, versionMax, ...HELLO.read(r) }
  return r.remaining < 8 ? hello : { ...hello, clientId: SESSION.read(r) }
}

/**
 * Returns the highest protocol version that both sides support.
 * @throws CacheError VERSION_MISMATCH if they have no version in common
 */
export function negotiate(versionMin: number, versionMax: number): number {
  const version = Math.min(versionMax, PROTOCOL_VERSION_MAX)
  if (version < versionMin || version < PROTOCOL_VERSION_MIN) {
    const remedy =
      versionMin > PROTOCOL_VERSION_MAX
        ? 'upgrade that node'
        : 'upgrade the other side to ringcache 1.5.0 or later. If it is a node, upgrade all nodes to 1.5.0 first, or stop all nodes and upgrade them together'
    throw new CacheError(
      'VERSION_MISMATCH',
      `the node that was called speaks protocol versions ${PROTOCOL_VERSION_MIN} to ${PROTOCOL_VERSION_MAX}, the other side ${versionMin} to ${versionMax}: ${remedy}`,
    )
  }
  return version
}

/**
 * Checks the protocol version that a node has chosen in its WELCOME or PEER_WELCOME.
 * @throws CacheError VERSION_MISMATCH if this release does not speak it
 */
export function checkChosenVersion(version: number, nodeId: string): void {
  if (version >= PROTOCOL_VERSION_MIN && version <= PROTOCOL_VERSION_MAX) return
  const remedy = version < PROTOCOL_VERSION_MIN ? 'that node to ringcache 1.5.0 or later' : 'this side'
  throw new CacheError(
    'VERSION_MISMATCH',
    `node ${nodeId} speaks protocol version ${version}, this side ${PROTOCOL_VERSION_MIN} to ${PROTOCOL_VERSION_MAX}: upgrade ${remedy}`,
  )
}

export function encodeWelcome(welcome: Welcome): Uint8Array {
  const w = new ByteWriter(256 + welcome.topology.length)
  beginFrame(w, FrameType.welcome)
  WELCOME.write(w, welcome)
  if (welcome.mediumBytesMax !== undefined) w.varint(welcome.mediumBytesMax)
  if (welcome.isRefusing === true) flag.write(w, true)
  return finishFrame(w)
}

export function decodeWelcome(r: ByteReader): Welcome {
  const welcome = WELCOME.read(r)
  if (r.remaining === 0) return welcome
  const mediumBytesMax = r.varint()
  return { ...welcome, mediumBytesMax, ...(r.remaining > 0 && flag.read(r) && { isRefusing: true }) }
}

/**
 * Encodes a REFUSING frame, which says whether the node refuses calls because it is stopping or cannot reach a majority
 * of the voters.
 */
export function encodeRefusing(isRefusing: boolean): Uint8Array {
  return encodeFrame(FrameType.refusing, flag, isRefusing)
}

/** Decodes a REFUSING frame. @param r positioned after the type byte */
export function decodeRefusing(r: ByteReader): boolean {
  return flag.read(r)
}

/** Encodes a TOKEN frame, with which a client replaces the token from its HELLO before that token expires. */
export function encodeToken(token: string): Uint8Array {
  return encodeFrame(FrameType.token, text(TOKEN_BYTES_MAX), token)
}

/** Decodes a TOKEN frame. @param r positioned after the type byte */
export function decodeToken(r: ByteReader): string {
  return r.text(TOKEN_BYTES_MAX)
}

/** Encodes an ERROR frame, which is always the last frame of a stream. */
export function encodeError(code: ErrorCode, message: string): Uint8Array {
  const w = new ByteWriter(64 + message.length)
  beginFrame(w, FrameType.error)
  w.uint8(ERROR_KINDS[code].wire)
  w.text(message)
  return finishFrame(w)
}

/** Decodes an ERROR frame. @param r positioned after the type byte */
export function decodeError(r: ByteReader): CacheError {
  const code = errorCodeFromWire(r.uint8())
  return new CacheError(code, r.text())
}
