/**
 * Port for streams of frames. Three implementations share one contract suite: gRPC, the in-process pair of embedded
 * mode, and the simulated network.
 *
 * Rules: frames arrive whole and in order, or the stream closes. `closed` is called exactly once and last. Nothing is
 * delivered from inside `open` or `send`. After `close()`, no handler is called except `closed`.
 */

import type { CacheError } from '../kernel/errors.ts'

/** `cache`: operations of clients. `cluster`: node to node. */
export type StreamService = 'cache' | 'cluster'

/** Implemented by the owner of a stream. */
export interface FrameHandler {
  /**
   * Receives a frame's body. The handler may keep the bytes, except those of some types (`isLent`), which are valid
   * until it returns.
   */
  frame(body: Uint8Array): void
  /** Called after `send` returned false, once the buffer has drained: sending may continue. */
  drained(): void
  /**
   * The stream has ended. `undefined` when either side closed it in an orderly way. The accepting side may mistake an
   * abort for an orderly end (over HTTP/2 the two can look alike), but never the death of a process.
   */
  closed(error: CacheError | undefined): void
}

export interface FrameStream {
  /** `send` copies the frame, so the sender may reuse its bytes once it returns. */
  readonly copies?: true
  /**
   * Queues a frame with its envelope, as `finishFrame` returns it. The stream owns the bytes from then on.
   * @returns false when the stream's buffer is above its mark: the frame is queued, but wait for `drained`. After the
   *    stream closed, frames are dropped and true is returned.
   */
  send(message: Uint8Array): boolean
  /**
   * Like `send`, for a frame in several buffers: `head`, with the envelope, then `parts`. The parts may be sent without
   * a copy, so their bytes must not change until `sent` is called. It is called once, also when the stream ends.
   */
  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent?: () => void): boolean
  /** Lets the frames that are sent from now until the end of this turn share a write. */
  join?(): void
  /** Bytes queued here and not yet passed to the network. */
  readonly queuedBytes: number
  /** Asks for `drained` once the queued bytes have been written, although `send` has not returned false. */
  awaitDrain?(): void
  /** Stops delivering frames; flow control slows down the sender. */
  pause(): void
  resume(): void
  /** Enlarges the flow-control window, if capacity allows. */
  widen?(kind: WideStream): void
  /** Ends the stream. Queued frames are still sent, unless `abort`. */
  close(abort?: boolean): void
}

export interface DialOptions {
  readonly service: StreamService
  /** Limit for connecting. Default 1,000 ms. */
  readonly connectTimeoutMs?: number
  /** Streams with different lanes never share a connection, so that bulk data cannot delay small frames. */
  readonly lane?: Lane
}

/**
 * `operations`: small frames. `bulk`: large values. Between nodes only: `gossip` for liveness, `control` for ownership.
 */
export type Lane = 'operations' | 'bulk' | 'gossip' | 'control'

/**
 * Opens streams. A failure to connect is reported through `closed` with UNAVAILABLE. Its `failure` distinguishes a
 * refused connection from a timeout: the first is evidence that no process listens, the second is not.
 */
export interface Dialer {
  open(address: string, options: DialOptions, handler: FrameHandler): FrameStream
  /**
   * Resolves when the streams that are closing in an orderly way have ended, or reached their time limit. Absent if
   * `close` does not drop their queued frames.
   */
  flush?(): Promise<void>
  /** Closes resources kept between streams (connections). */
  close(): void
}

/** `direct`: our own handling of HTTP/2, between two of our ends. `http2`: that of node:http2. The wire is gRPC on both. */
export type TransportPath = 'direct' | 'http2'

/** The other end of an accepted stream, as far as the transport knows it. */
export interface Remote {
  /** For logs: `host:port`, or the name of the process. */
  readonly address: string
  /** The stream began in this process. */
  readonly isLocal?: boolean
  /** Set where there is a socket. */
  readonly path?: TransportPath
  /** Set where the connection is encrypted. */
  readonly tls?: RemoteTls
}

export interface RemoteTls {
  /** The certificate that the other end presented, if a trusted authority signed it. */
  readonly certificate?: RemoteCertificate
  /** Why the certificate that the other end presented does not count. */
  readonly refused?: string
}

export interface RemoteCertificate {
  /** The common name of its subject. */
  readonly name: string
  /** The organizational units of its subject. */
  readonly units: readonly string[]
  /** SHA-256 of the certificate, in hexadecimal. */
  readonly fingerprint: string
  /** When it ends, in milliseconds since the Unix epoch. */
  readonly expiresAtMs: number
  /** Whether it may serve, which those of nodes may and those of clients may not. */
  readonly isServer: boolean
  /** Whether it is valid for the host: a name or an IP address. */
  covers(host: string): boolean
}

/** Accepts streams: called once per stream, returns its handler. */
export type Accept = (service: StreamService, stream: FrameStream, remote: Remote) => FrameHandler

/** Why a stream needs a wide window: it carries batches and medium values, or large values, or comes from another site. */
export type WideStream = 'operations' | 'bulk' | 'far'
