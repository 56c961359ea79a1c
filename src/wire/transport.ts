/**
 * The interface for streams of frames. Three implementations share one suite of contract tests: gRPC, the in-process
 * streams of embedded mode, and the simulated network.
 *
 * Frames arrive whole and in order, or the stream closes. `closed` is called exactly once and last. Nothing is
 * delivered from inside `open` or `send`. After `close()`, no handler is called except `closed`.
 */

import type { CacheError } from '../kernel/errors.ts'
import type { ConnectionShare } from '../kernel/memory/connection-budget.ts'

/**
 * The service of a stream. `cache` carries the operations of clients, and `cluster` carries the traffic between nodes.
 */
export type StreamService = 'cache' | 'cluster'

/** The callbacks through which the owner of a stream receives its frames and events. */
export interface FrameHandler {
  /**
   * Receives a frame's body. The handler may keep the bytes, unless `isLent` is true for the frame type. In that case,
   * the bytes are valid only during this call.
   */
  frame(body: Uint8Array): void
  /** Called after `send` returned false, once the buffer has drained: sending may continue. */
  drained(): void
  /**
   * Called when the stream has ended. `error` is undefined if either side closed the stream gracefully. The accepting
   * side may mistake an abort for a graceful end, because the two can look alike over HTTP/2. The death of a process is
   * always reported as an error.
   */
  closed(error: CacheError | undefined): void
}

export interface FrameStream {
  /** Set if `send` copies the frame, so that the caller may reuse the bytes after the call. */
  readonly copies?: true
  /**
   * Queues a frame with its envelope, as `finishFrame` returns it. The stream owns the bytes from then on.
   * @returns false if the stream's buffer is above its high-water mark. The frame is still queued, but the caller
   * should wait for `drained`. A closed stream drops the frame and returns true.
   */
  send(message: Uint8Array): boolean
  /**
   * Works like `send` for a frame in several buffers: `head`, which contains the envelope, followed by `parts`. The
   * parts may be sent without a copy, so they must not change until `sent` is called. `sent` is called exactly once,
   * even if the stream ends.
   */
  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent?: () => void): boolean
  /** Combines the frames that are sent during the rest of this event-loop turn into one socket write. */
  join?(): void
  /** Bytes queued here and not yet passed to the network. */
  readonly queuedBytes: number
  /** Requests a call of `drained` once the queued bytes have been written, even if `send` has not returned false. */
  awaitDrain(): void
  /** Whether the queued bytes wait for a real network. Only those count towards the limits of a node or a tunnel. */
  readonly isNetwork?: boolean
  /**
   * Stops delivering frames; flow control slows down the sender.
   * @param isBrief whether the caller will soon call `pause` or `resume` again, whatever the peer does. The transport may
   * then stop reading its socket, which saves memory, but delays pings and window updates.
   */
  pause(isBrief?: boolean): void
  resume(): void
  /**
   * Counts the bytes that wait in the stream towards a client's share of the node's budget. The stream then stops reading,
   * and `send` returns false, as early as the budget requires. A stream that holds no memory of its own omits this method.
   */
  limitBy?(share: ConnectionShare): void
  /** Enlarges the flow-control window, if capacity allows. */
  widen?(kind: WideStream): void
  /**
   * Calls `answered` once the process at the other end shows a sign of life. The transport answers, so requests that
   * wait in the peer's queues do not delay the answer. Only the end that has opened the stream offers this method.
   */
  checkAlive?(answered: () => void): void
  /**
   * Changes how an accepted stream counts towards the limits on streams and connections. It counts twice if the node
   * opens a further connection for it, and not at all if it carries a connection that is counted itself.
   */
  countAs?(count: 0 | 2): void
  /** Ends the stream. Queued frames are still sent, unless `abort` is true. */
  close(abort?: boolean): void
}

export interface DialOptions {
  readonly service: StreamService
  /** The time limit for establishing the connection. Default 1,000 ms. */
  readonly connectTimeoutMs?: number
  /**
   * The stream's class of traffic. Streams of different lanes never share a connection, so that bulk data cannot delay
   * small frames.
   */
  readonly lane?: Lane
  /** The IP address to connect to, instead of looking up the host name. TLS still checks the name. */
  readonly ip?: string | undefined
  /** Set if a client knows the address only from the topology, so that its name may be unknown on this machine. */
  readonly isAdvertised?: boolean | undefined
  /** Makes the connection through a tunnel, instead of to the address itself. The dialer must have `hasTunnels`. */
  readonly relay?: RelayRoute | undefined
}

/** The way to a node through another member of its cluster, the relay (wire/tunnel.ts). */
export interface RelayRoute {
  /** The address at which the relay is dialled. */
  readonly address: string
  /** The RELAY frame, which names the target and authenticates the caller. */
  readonly request: Uint8Array
  /** Called as soon as a node answers at `address`, which may be long before the tunnel opens. */
  readonly onAnswer?: () => void
}

/**
 * A class of traffic. `operations` carries small frames, and `bulk` carries large values. Between nodes, there are also
 * `gossip` for failure detection, `control` for deciding who owns which partition, and `relay` for the tunnel of a
 * client.
 */
export type Lane = 'operations' | 'bulk' | 'gossip' | 'control' | 'relay'

/**
 * Opens streams. A failure to connect is reported through `closed` with UNAVAILABLE. The error's `failure`
 * distinguishes a refused connection from a timeout, because only a refusal proves that no process is listening.
 */
export interface Dialer {
  /** Set if `open` supports the option `relay`. */
  readonly hasTunnels?: true
  open(address: string, options: DialOptions, handler: FrameHandler): FrameStream
  /**
   * Waits until all gracefully closing streams have ended or timed out, so that `close` does not drop their queued
   * frames. A dialer whose `close` never drops such frames omits this method.
   */
  flush?(): Promise<void>
  /** Releases the resources that the dialer keeps between streams, such as connections. */
  close(): void
}

/**
 * The HTTP/2 implementation of a connection. `direct` is ringcache's own implementation, used when both ends are
 * ringcache, and `http2` is node:http2. Both speak gRPC on the wire.
 */
export type TransportPath = 'direct' | 'http2'

/** The other end of an accepted stream, as far as the transport knows it. */
export interface Remote {
  /** The remote `host:port` or process name, for logs. */
  readonly address: string
  /** Whether the stream was opened from within this process. */
  readonly isLocal?: boolean
  /** The HTTP/2 implementation in use. It is absent if the stream has no socket. */
  readonly path?: TransportPath
  /** The TLS details, present only if the connection is encrypted. */
  readonly tls?: RemoteTls
  /** The id of the node through whose tunnel the stream arrives. `address` is then the address that this node states. */
  readonly relay?: string
  /** The share of the budget towards which that tunnel counts. */
  readonly share?: ConnectionShare
}

export interface RemoteTls {
  /** The certificate that the other end presented, if a trusted authority signed it. */
  readonly certificate?: RemoteCertificate
  /** The reason why the other end's certificate was rejected. */
  readonly refused?: string
}

export interface RemoteCertificate {
  /** The common name (CN) of the certificate's subject. */
  readonly name: string
  /** The organizational units (OU) of the certificate's subject. */
  readonly units: readonly string[]
  /** SHA-256 of the certificate, in hexadecimal. */
  readonly fingerprint: string
  /** The time at which the certificate expires, in milliseconds since the Unix epoch. */
  readonly expiresAtMs: number
  /**
   * Whether the certificate is valid for server authentication. This is true for node certificates, and false for
   * client certificates.
   */
  readonly isServer: boolean
  /** Returns whether the certificate is valid for a host name or IP address. */
  covers(host: string): boolean
}

/** Accepts an incoming stream, and returns the handler for its frames. */
export type Accept = (service: StreamService, stream: FrameStream, remote: Remote) => FrameHandler

/** Accepts the connection that arrives inside a tunnel, and returns the handler for the tunnel's frames. */
export type AcceptTunnel = (tunnel: FrameStream, caller: Remote & { readonly relay: string }) => FrameHandler

/**
 * The reason why a stream needs a large flow-control window. It carries batches and medium-sized values (`operations`),
 * carries large values (`bulk`), comes from another site (`far`), or carries a tunnel (`relay`).
 */
export type WideStream = 'operations' | 'bulk' | 'far' | 'relay'
