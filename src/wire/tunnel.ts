/**
 * The frames with which a client reaches a node (the *target*) through another member of its cluster (the *relay*).
 * docs/internals/wire-format.md, "Relays", has the rules.
 *
 * ```
 * client                         relay                                 target
 * LOCATE                    →    asks the target whether it has time
 *                           ←    LOCATED
 * RELAY, on a new stream    →    the handshake of nodes, lane relay →
 *                           ←    TUNNEL_OPEN          TUNNEL_CALLER →
 * TUNNEL_DATA               ↔    TUNNEL_DATA                        ↔
 * ```
 *
 * A relay that does not reach the target may pass the tunnel to one further member, by naming the target in
 * TUNNEL_CALLER. That member answers with TUNNEL_OPEN.
 *
 * TUNNEL_DATA carries the bytes of a whole connection, including its TLS. The relay does not look at them.
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { beginFrame, FrameType, finishFrame, sendFrame, unexpectedFrame } from './frames.ts'
import { decodeError, TOKEN_BYTES_MAX } from './handshake.ts'
import { choice, encodeFrame, type Layout, rounded, struct, text, uint32 } from './layouts.ts'
import type { Dialer, FrameHandler, FrameStream, RelayRoute } from './transport.ts'

/** The most bytes in one TUNNEL_DATA frame. */
export const TUNNEL_CHUNK_BYTES: number = 60 * 1024
/** A sender waits while more than this many bytes of a tunnel are queued in its stream. */
const QUEUE_BYTES_MAX = 64 * 1024

export interface Target {
  readonly clusterId: string
  readonly nodeId: string
}

/** The relay of an admin connection, which builds its RELAY frame anew for each attempt. */
export interface AdminRelay {
  readonly address: string
  readonly target: Target
}

export interface Locate extends Target {
  /** A number that LOCATED repeats. */
  readonly question: number
}

/**
 * What a node knows of a target.
 * - `self`: this node is the target. This answer is given only before HELLO.
 * - `reached`: the target has just answered this node, and has time for another connection.
 * - `silent`: the target did not answer in time, is busy, or is not a member.
 * - `unsupported`: the target accepts no relayed connections.
 */
export type Reach = 'self' | 'reached' | 'silent' | 'unsupported'

export interface Sighting {
  readonly reach: Reach
  /** How long the target took to answer this node. */
  readonly roundTripMs: number
}

export interface Located extends Sighting {
  readonly question: number
}

export interface RelayRequest extends Target {
  readonly token: string
}

export interface TunnelCaller {
  readonly address: string
  /** The target, if the receiver is only a second relay. */
  readonly nextNodeId: string | undefined
}

const TARGET = { clusterId: text(64), nodeId: text(256) }
const LOCATE = struct<Locate>({ question: uint32, ...TARGET })
const LOCATED = struct<Located>({
  question: uint32,
  reach: choice<Reach>(['silent', 'reached', 'self', 'unsupported'], 'reach'),
  roundTripMs: rounded(Math.round),
})
const RELAY = struct<RelayRequest>({ ...TARGET, token: text(TOKEN_BYTES_MAX) })
const TUNNEL_CALLER: Layout<TunnelCaller> = {
  write(w, { address, nextNodeId }) {
    w.text(address)
    if (nextNodeId !== undefined) w.text(nextNodeId)
  },
  read: (r) => ({ address: r.text(512), nextNodeId: r.remaining > 0 ? r.text(256) : undefined }),
}

export function encodeLocate(locate: Locate): Uint8Array {
  return encodeFrame(FrameType.locate, LOCATE, locate)
}

/** @param r positioned after the type byte, as for all decoders of this file */
export function decodeLocate(r: ByteReader): Locate {
  return LOCATE.read(r)
}

export function encodeLocated(located: Located): Uint8Array {
  return encodeFrame(FrameType.located, LOCATED, located)
}

export function decodeLocated(r: ByteReader): Located {
  return LOCATED.read(r)
}

export function encodeRelay(request: RelayRequest): Uint8Array {
  return encodeFrame(FrameType.relay, RELAY, request)
}

export function decodeRelay(r: ByteReader): RelayRequest {
  return RELAY.read(r)
}

export function encodeTunnelOpen(): Uint8Array {
  const w = new ByteWriter(16)
  beginFrame(w, FrameType.tunnelOpen)
  return finishFrame(w)
}

/** Encodes TUNNEL_CALLER, with which the relay states the address of its caller. */
export function encodeTunnelCaller(address: string, nextNodeId?: string): Uint8Array {
  return encodeFrame(FrameType.tunnelCaller, TUNNEL_CALLER, { address, nextNodeId })
}

export function decodeTunnelCaller(r: ByteReader): TunnelCaller {
  return TUNNEL_CALLER.read(r)
}

/**
 * Sends bytes in TUNNEL_DATA frames. The caller may reuse the bytes after the call.
 * @returns false if the caller should wait for `drained`
 */
export function sendTunnelData(stream: FrameStream, writer: ByteWriter, bytes: Uint8Array): boolean {
  let hasRoom = true
  for (let at = 0; at < bytes.length; at += TUNNEL_CHUNK_BYTES) {
    beginFrame(writer, FrameType.tunnelData)
    writer.raw(bytes.subarray(at, at + TUNNEL_CHUNK_BYTES))
    hasRoom = sendFrame(stream, writer)
  }
  if (stream.isNetwork !== true || stream.queuedBytes <= QUEUE_BYTES_MAX) return hasRoom
  stream.awaitDrain()
  return false
}

/**
 * Returns the bytes of a TUNNEL_DATA frame, which are valid only while the frame is delivered.
 * @throws CacheError the reason in an ERROR frame, or PROTOCOL_ERROR for any other frame
 */
export function tunnelDataOf(body: Uint8Array): Uint8Array {
  if (body[0] === FrameType.error) throw decodeError(new ByteReader(body, 1))
  if (body[0] !== FrameType.tunnelData) throw unexpectedFrame(body[0], 'in a tunnel')
  if (body.length > 1 + TUNNEL_CHUNK_BYTES)
    throw new CacheError('PROTOCOL_ERROR', `TUNNEL_DATA has more than ${TUNNEL_CHUNK_BYTES} bytes`)
  return body.subarray(1)
}

export interface TunnelHandler extends FrameHandler {
  /** The relay has reached the target, so TUNNEL_DATA may be sent. */
  opened(): void
}

/**
 * Asks a relay for a tunnel. Whatever goes wrong at the relay is reported as UNAVAILABLE, because it says nothing about
 * the target, and another relay may do better.
 */
export function openTunnel(
  dialer: Dialer,
  { address, request, onAnswer }: RelayRoute,
  connectTimeoutMs: number | undefined,
  handler: TunnelHandler,
): FrameStream {
  let isOpen = false
  let failure: CacheError | undefined
  const options = { service: 'cache', lane: 'relay', ...(connectTimeoutMs && { connectTimeoutMs }) } as const
  const stream = dialer.open(address, options, {
    frame(body: Uint8Array): void {
      if (body[0] === FrameType.tunnelData && isOpen) handler.frame(body)
      else if (body[0] === FrameType.located && !isOpen) onAnswer?.()
      else if (body[0] === FrameType.tunnelOpen && !isOpen) {
        isOpen = true
        handler.opened()
      } else {
        const isError = body[0] === FrameType.error
        failure = isError ? decodeError(new ByteReader(body, 1)) : unexpectedFrame(body[0], 'in a tunnel')
        stream.close(true)
      }
    },
    drained: () => handler.drained(),
    closed(error: CacheError | undefined): void {
      const cause = failure ?? error
      const message = `the relay at ${address} failed: ${cause?.message ?? 'it closed the stream'}`
      handler.closed(
        isOpen && cause === undefined ? undefined : new CacheError('UNAVAILABLE', message, { cause }),
      )
    },
  })
  if (onAnswer !== undefined) stream.send(encodeLocate({ question: 0, clusterId: '', nodeId: '' }))
  stream.send(request)
  return stream
}
