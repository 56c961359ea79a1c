/**
 * A stream inside a tunnel (wire/tunnel.ts) on the simulated network. A real tunnel carries TLS and HTTP/2, which the
 * simulation lacks. Here each TUNNEL_DATA frame carries one byte for its kind, followed by a piece of a frame.
 */

import { ByteWriter } from '../kernel/bytes.ts'
import type { CacheError } from '../kernel/errors.ts'
import { joinFrame, openFrame } from '../wire/frames.ts'
import type {
  Accept,
  Dialer,
  DialOptions,
  FrameHandler,
  FrameStream,
  RelayRoute,
  Remote,
} from '../wire/transport.ts'
import { openTunnel, sendTunnelData, TUNNEL_CHUNK_BYTES, tunnelDataOf } from '../wire/tunnel.ts'

/** The dialling end begins with `cache` or `cluster`, the service that it wants. */
const Kind = { cache: 0, cluster: 1, piece: 2, lastPiece: 3, ping: 4, pong: 5 } as const
const PIECE_BYTES = TUNNEL_CHUNK_BYTES - 1
const NOTHING = new Uint8Array(0)

/** @param shakeHands waits for as long as the handshakes inside a real tunnel would take */
export function openInTunnel(
  dialer: Dialer,
  relay: RelayRoute,
  { service, connectTimeoutMs }: DialOptions,
  handler: FrameHandler,
  shakeHands: (done: () => void) => void,
): FrameStream {
  const stream = new TunnelledStream(() => handler)
  stream.handler = handler
  stream.tunnel = openTunnel(dialer, relay, connectTimeoutMs, {
    opened: () => shakeHands(() => stream.opened()),
    frame: (body) => stream.frame(body),
    drained: () => stream.drained(),
    closed: (error) => stream.closed(error),
  })
  stream.sendChunk(Kind[service])
  return stream
}

export function acceptInTunnel(tunnel: FrameStream, caller: Remote, accept: Accept): FrameHandler {
  const stream: TunnelledStream = new TunnelledStream((service) => accept(service, stream, caller))
  stream.tunnel = tunnel
  stream.opened()
  return stream
}

class TunnelledStream implements FrameStream, FrameHandler {
  tunnel: FrameStream | undefined
  handler: FrameHandler | undefined
  readonly #accept: (service: 'cache' | 'cluster') => FrameHandler
  readonly #writer = new ByteWriter(64)
  /** The chunks that wait for the tunnel to open. Undefined once it is open. */
  #earlyChunks: Uint8Array[] | undefined = []
  #pieces: Uint8Array[] = []
  #onAlive: (() => void) | undefined

  constructor(accept: (service: 'cache' | 'cluster') => FrameHandler) {
    this.#accept = accept
  }

  get queuedBytes(): number {
    return this.tunnel?.queuedBytes ?? 0
  }

  opened(): void {
    const chunks = this.#earlyChunks ?? []
    this.#earlyChunks = undefined
    for (const chunk of chunks) this.#write(chunk)
  }

  sendChunk(kind: number, bytes: Uint8Array = NOTHING): boolean {
    return this.#write(joinFrame(Uint8Array.of(kind), [bytes]))
  }

  send(message: Uint8Array): boolean {
    let at = 0
    for (; at + PIECE_BYTES < message.length; at += PIECE_BYTES)
      this.sendChunk(Kind.piece, message.subarray(at, at + PIECE_BYTES))
    return this.sendChunk(Kind.lastPiece, message.subarray(at))
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent?: () => void): boolean {
    const mayGoOn = this.send(joinFrame(head, parts))
    sent?.()
    return mayGoOn
  }

  awaitDrain(): void {
    this.tunnel?.awaitDrain()
  }

  checkAlive(answered: () => void): void {
    this.#onAlive = answered
    this.sendChunk(Kind.ping)
  }

  pause(): void {
    this.tunnel?.pause()
  }

  resume(): void {
    this.tunnel?.resume()
  }

  close(abort = false): void {
    this.tunnel?.close(abort)
  }

  frame(body: Uint8Array): void {
    const chunk = tunnelDataOf(body)
    const [kind] = chunk
    const onAlive = this.#onAlive
    this.#onAlive = undefined
    onAlive?.()
    if (kind === Kind.cache || kind === Kind.cluster)
      this.handler = this.#accept(kind === Kind.cache ? 'cache' : 'cluster')
    else if (kind === Kind.ping) this.sendChunk(Kind.pong)
    else if (kind === Kind.piece) this.#pieces.push(chunk.slice(1))
    else if (kind === Kind.lastPiece) {
      const message = joinFrame(NOTHING, [...this.#pieces, chunk.subarray(1)])
      this.#pieces = []
      this.handler?.frame(openFrame(message))
    }
  }

  drained(): void {
    this.handler?.drained()
  }

  closed(error: CacheError | undefined): void {
    this.handler?.closed(error)
  }

  #write(chunk: Uint8Array): boolean {
    this.#earlyChunks?.push(chunk)
    if (this.#earlyChunks !== undefined || this.tunnel === undefined) return true
    return sendTunnelData(this.tunnel, this.#writer, chunk)
  }
}
