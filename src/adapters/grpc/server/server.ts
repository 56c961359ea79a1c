/**
 * A node's gRPC server, which serves the Exchange streams and any ordinary gRPC services that are added.
 *
 * The server owns its TCP listener, so that it can report an occupied port clearly, and can count and close
 * connections. The server limits connections, Exchange streams in total and per connection, and HTTP/2 streams per
 * connection. A stream over the limit receives an ERROR frame with OVERLOADED and is ended.
 *
 * A connection that begins with ringcache's own handshake takes the direct path (direct/opening.ts). All other
 * connections go to grpc-js. A connection that another node relays passes the same limits, TLS and choice of path.
 */

import type { Http2Session, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2'
import { createServer, type Socket, type Server as TcpServer } from 'node:net'
import { type ConnectionInjector, Server, ServerCredentials } from '@grpc/grpc-js'
import { parseAddress } from '../../../kernel/address.ts'
import { CacheError } from '../../../kernel/errors.ts'
import type { TransferBudget } from '../../../kernel/memory/transfer-budget.ts'
import type { ReportRefusal } from '../../../kernel/refusal-log.ts'
import type { Accept, AcceptTunnel, Remote, TransportPath } from '../../../wire/transport.ts'
import { listenError } from '../../process/listen-error.ts'
import { TlsPort, type TlsPortOptions } from '../../tls/tls-port.ts'
import { EXCHANGE_PATHS } from '../channel-options.ts'
import { AcceptedDirect } from '../direct/direct-ends.ts'
import { refusalOfConnection } from '../direct/frames.ts'
import { acceptDirect, isDirectPathOn } from '../direct/opening.ts'
import { PINGS_HEADER } from '../stream-pings.ts'
import { showCaller, TunnelSocket } from '../tunnel-socket.ts'
import { AcceptedHttp2 } from './accepted-http2.ts'
import { AcceptedStreams } from './accepted-streams.ts'
import { Admission, type AdmissionOptions, STREAMS_PER_CONNECTION_MAX } from './admission.ts'
import { Departures } from './departures.ts'
import { refuse, sessionOf, takeStreams } from './http2-server.ts'
import { admitRequest } from './request-gate.ts'
import { SharedWindows } from './shared-windows.ts'

export interface GrpcServerOptions extends AdmissionOptions {
  readonly accept: Accept
  /** Called for each connection, stream or request that the server refuses. */
  readonly refused?: ReportRefusal
  /** Largest message of the ordinary services, in bytes. Exchange frames have their own limit. Default 32 MiB. */
  readonly messageBytesMax?: number
  /** Limits the memory of unary requests. Default: no limit. */
  readonly transfers?: TransferBudget | undefined
  /** Rejects if the caller of a large unary request is not authenticated. It runs before the request gets memory. */
  readonly authenticate?: (authorization: string | undefined, remote: Remote) => Promise<unknown>
  /** The services that run on grpc-js: unary calls, health checks and reflection. */
  readonly services?: readonly LateService[]
  /** The TLS settings of the port. By default, connections are not encrypted. */
  readonly tls?: TlsPortOptions
  /**
   * Whether ringcache peers may connect with ringcache's own HTTP/2 implementation (direct/). The default comes from
   * the environment variable RINGCACHE_DIRECT.
   */
  readonly isDirect?: boolean
}

/** Adds an ordinary service to the server. */
export type GrpcService = (server: Pick<Server, 'addService'>) => void

/**
 * A gRPC service that is loaded asynchronously. Commonly used services are loaded before the server listens, because
 * loading blocks the event loop. The cluster could mistake such a pause in a running node for a failure.
 */
export interface LateService {
  /** Whether to load the service before the server listens. Otherwise the service is loaded on its first call. */
  readonly isUsual: boolean
  /** The common prefix of the paths of the service's methods. */
  readonly path: string
  /** Loads the service. If loading fails, the next gRPC call to the service tries again. */
  load(): Promise<GrpcService>
}

/** The tunnel through which a connection arrives. */
type Relayed = Pick<Remote, 'relay' | 'share'>

const MIB = 1024 * 1024
/**
 * Matches the Cache calls whose requests count towards the memory budget, because they can carry values. Watch,
 * Subscribe and AcquireLock are excluded, because these calls last long and would hold their budget the whole time.
 */
const UNARY_PATH = /^\/ringcache\.v1\.Cache\/(?!Watch$|Subscribe$|AcquireLock$)/
const SESSION_MIB_MIN = 32
/** A refused connection is cut after this time if the client does not close it. */
const REFUSED_MS = 1000
/**
 * The time within which a new connection must send its first bytes. These bytes decide whether ringcache's own HTTP/2
 * implementation or grpc-js handles the connection.
 */
const OPENING_TIMEOUT_MS = 10_000
const KEEPALIVE_TIME_MS = 10_000
const KEEPALIVE_TIMEOUT_MS = 5_000

export class GrpcServer {
  readonly #options: GrpcServerOptions
  readonly #server: Server
  readonly #usual: readonly LoadedOnce[]
  readonly #injector: ConnectionInjector
  readonly #listener: TcpServer
  readonly #tls: TlsPort | undefined
  readonly #sockets: Set<Socket> = new Set()
  /** The new sockets that have not yet been handed to ringcache's own HTTP/2 implementation or to grpc-js. */
  readonly #opening: Set<Socket> = new Set()
  readonly #admission: Admission
  readonly #departures = new Departures(KEEPALIVE_TIMEOUT_MS)
  readonly #remotes: WeakMap<Http2Session, Remote> = new WeakMap()
  readonly #windows = new SharedWindows()
  readonly #streams: AcceptedStreams
  readonly #isDirect: boolean

  private constructor(options: GrpcServerOptions) {
    this.#options = options
    this.#admission = new Admission(options)
    this.#streams = new AcceptedStreams(this.#admission, options.accept, options.refused)
    this.#isDirect = options.isDirect ?? isDirectPathOn(process.env)
    const messageBytesMax = options.messageBytesMax ?? 32 * 1024 * 1024
    this.#server = new Server({
      'grpc.enable_channelz': 0,
      'grpc.max_concurrent_streams': STREAMS_PER_CONNECTION_MAX,
      'grpc.max_receive_message_length': messageBytesMax,
      // Limit the memory of responses that the client has not read yet. While the limit is exceeded, no new call begins
      // on the connection.
      'grpc-node.max_session_memory': SESSION_MIB_MIN + Math.ceil((2 * messageBytesMax) / MIB),
      'grpc.max_send_message_length': -1,
      'grpc.keepalive_time_ms': KEEPALIVE_TIME_MS,
      'grpc.keepalive_timeout_ms': KEEPALIVE_TIMEOUT_MS,
    })
    this.#injector = this.#server.createConnectionInjector(ServerCredentials.createInsecure())
    const services = (options.services ?? []).map((service) => new LoadedOnce(service, this.#server))
    takeStreams(this.#server, this.#take, (stream, headers) => {
      const path = headers[':path'] ?? ''
      const loading = services.find((one) => path.startsWith(one.path))?.ready()
      const { transfers } = options
      if (transfers === undefined || !UNARY_PATH.test(path)) return loading
      const remote = this.#remoteOfSession(stream.session) ?? { address: '' }
      const admit = (): Promise<void> =>
        admitRequest(stream, {
          budget: transfers,
          messageBytesMax,
          authenticate: async () => options.authenticate?.(headers.authorization, remote),
          refused: (refusal) => options.refused?.('a gRPC call', refusal, remote.address),
        })
      return loading?.then(admit) ?? admit()
    })
    this.#usual = services.filter(({ isUsual }) => isUsual)
    this.#tls = options.tls && new TlsPort(options.tls, (socket) => void this.#choosePath(socket))
    this.#listener = createServer({ noDelay: true }, (socket) => this.#connected(socket))
  }

  /**
   * @param address `host:port`
   * @throws CacheError CONFIGURATION when the server cannot listen on the address, with the reason and what to change.
   */
  static async listen(address: string, options: GrpcServerOptions): Promise<GrpcServer> {
    const parsed = parseAddress(address)
    if (parsed === undefined) {
      throw new CacheError(
        'CONFIGURATION',
        `"${address}" is not a valid address; use host:port, such as 127.0.0.1:7401`,
      )
    }
    const { host, port } = parsed
    const server = new GrpcServer(options)
    // Ignore services that fail to load here. The first call to such a service tries again and reports the error.
    await Promise.allSettled(server.#usual.map((one) => one.ready()))
    await new Promise<void>((resolve, reject) => {
      const failed = (error: NodeJS.ErrnoException): void => {
        server.#injector.destroy()
        reject(listenError(error, address, port))
      }
      server.#listener.once('error', failed)
      // Listen with `exclusive`, because workers of Node.js's cluster module would otherwise share the port and split
      // its connections.
      server.#listener.listen({ port, host, exclusive: true }, () => {
        server.#listener.removeListener('error', failed)
        resolve()
      })
    })
    return server
  }

  /** The number of open Exchange streams. */
  get streams(): number {
    return this.#admission.streams
  }

  /** Whether new connections have to wait for their TLS handshake, or would be refused. */
  get isBusy(): boolean {
    return this.#tls?.isBusy === true || this.#admission.lacksFiles
  }

  readonly acceptTunnel: AcceptTunnel = (tunnel, { address, ...relayed }) => {
    const socket = new TunnelSocket(tunnel, address)
    this.#connected(socket.asSocket, relayed)
    return socket.handler
  }

  /** Accepts no further connections, waits up to `deadlineMs` for open calls, then closes the remaining connections. */
  async close(deadlineMs = 1_000): Promise<void> {
    const closed = new Promise<void>((resolve) => this.#listener.close(() => resolve()))
    for (const socket of this.#opening) socket.destroy()
    this.#injector.drain(deadlineMs)
    const cut = setTimeout(() => {
      for (const socket of this.#sockets) socket.destroy()
    }, deadlineMs)
    await closed
    // Wait for the sockets too. The listener reports `close` before its sockets do, and a direct stream ends only when
    // its socket closes.
    await Promise.all(
      [...this.#sockets].map((socket) => new Promise((resolve) => socket.once('close', resolve))),
    )
    clearTimeout(cut)
    this.#injector.destroy()
    this.#server.forceShutdown()
  }

  #connected(socket: Socket, relayed?: Relayed): void {
    this.#sockets.add(socket)
    socket.once('close', () => this.#sockets.delete(socket))
    // Ignore socket errors, which would be uncaught without a listener. HTTP/2 reports a broken connection through its
    // session.
    socket.on('error', () => {})
    if (this.#admission.isCrowded) this.#departures.probe()
    const refusal = this.#admission.connected(socket)
    if (refusal !== undefined) {
      const address = `${socket.remoteAddress}:${socket.remotePort}`
      this.#options.refused?.('a connection', { code: 'OVERLOADED', message: refusal }, address)
      // Send the reason only on a port without TLS, because a TLS client could not read the plaintext frame.
      if (this.#tls === undefined) socket.end(refusalOfConnection(refusal))
      else socket.end()
      setTimeout(() => socket.destroy(), REFUSED_MS).unref()
      return
    }
    if (this.#tls === undefined) void this.#choosePath(socket, relayed)
    else if (relayed === undefined) this.#tls.take(socket)
    else
      this.#tls.take(socket, (inner) => {
        showCaller(inner, socket)
        void this.#choosePath(inner, relayed)
      })
  }

  /**
   * Reads the first bytes of a connection. If they are ringcache's handshake, ringcache's own HTTP/2 implementation
   * (the direct path) handles the connection. Otherwise grpc-js handles it.
   */
  async #choosePath(socket: Socket, relayed?: Relayed): Promise<void> {
    this.#departures.pace(socket)
    const remote = { ...this.#remoteOf(socket, 'direct'), ...relayed }
    // If the TLS policy refuses the peer, do not use ringcache's own HTTP/2 implementation, which cannot send such a
    // refusal. The peer then reconnects with node:http2 and is told the reason.
    const isAllowed = this.#isDirect && this.#tls?.refusal(remote.tls, EXCHANGE_PATHS.cache) === undefined
    const deadline = setTimeout(() => socket.destroy(), OPENING_TIMEOUT_MS).unref()
    this.#opening.add(socket)
    // Drop the connection silently if the handshake fails, because no stream exists yet whose handler could be
    // notified.
    const service = isAllowed ? await acceptDirect(socket).catch(() => void socket.destroy()) : undefined
    this.#opening.delete(socket)
    clearTimeout(deadline)
    if (!this.#listener.listening) socket.destroy()
    if (socket.destroyed) return
    if (service === undefined) return this.#passToGrpc(socket, remote)
    const carrier = new AcceptedDirect(socket)
    this.#departures.keepAlive(carrier, () => carrier.takeActivity())
    if (service === 'cache') this.#departures.watch(carrier)
    this.#streams.accept(service, carrier, remote)
  }

  #passToGrpc(socket: Socket, remote: Remote): void {
    const inject = (): void => this.#injector.injectConnection(socket)
    const session = remote.relay === undefined ? void inject() : sessionOf(this.#server, inject)
    if (session === undefined || session.destroyed) return
    showCaller(session.socket, socket)
    this.#remotes.set(session, { ...remote, path: 'http2' })
  }

  #remoteOf(socket: Socket, path: TransportPath): Remote {
    const tls = this.#tls?.remote(socket)
    const address = `${socket.remoteAddress}:${socket.remotePort}`
    return tls === undefined ? { address, path } : { address, path, tls }
  }

  /** Returns the details of a session's peer, or undefined if the connection has ended. */
  #remoteOfSession(session: Http2Session | undefined): Remote | undefined {
    if (session === undefined || session.destroyed) return undefined
    const remote = this.#remotes.get(session) ?? this.#remoteOf(session.socket, 'http2')
    this.#remotes.set(session, remote)
    return remote
  }

  /**
   * Handles a new HTTP/2 stream if it is an Exchange stream or must be refused. Returns false to leave the stream to
   * grpc-js.
   */
  readonly #take = (
    http2: ServerHttp2Stream,
    headers: IncomingHttpHeaders,
    isAlone: () => boolean,
  ): boolean => {
    const path = headers[':path'] ?? ''
    const remote = this.#remoteOfSession(http2.session)
    if (remote === undefined) {
      http2.on('error', () => {})
      return true
    }
    const unsafe = this.#tls?.refusal(remote.tls, path)
    if (unsafe !== undefined) {
      http2.on('error', () => {})
      this.#options.tls?.failed?.(remote.address, unsafe)
      refuse(http2, new CacheError('UNAUTHENTICATED', unsafe))
      return true
    }
    const service =
      path === EXCHANGE_PATHS.cache ? 'cache' : path === EXCHANGE_PATHS.cluster ? 'cluster' : undefined
    if (service === undefined || !headers['content-type']?.startsWith('application/grpc')) return false
    const { session } = http2
    if (service === 'cache' && isAlone() && session !== undefined) this.#departures.watch(session)
    this.#streams.accept(
      service,
      new AcceptedHttp2(http2, isAlone, PINGS_HEADER in headers, this.#windows),
      remote,
    )
    return true
  }
}

/** Loads a service once. */
class LoadedOnce {
  readonly path: string
  readonly isUsual: boolean
  readonly #service: LateService
  readonly #server: Server
  #loading: Promise<void> | undefined
  #isLoaded = false

  constructor(service: LateService, server: Server) {
    this.path = service.path
    this.isUsual = service.isUsual
    this.#service = service
    this.#server = server
  }

  /**
   * Loads the service if necessary.
   * @returns a promise for the loading, or undefined if the service is already loaded
   */
  ready(): Promise<void> | undefined {
    if (this.#isLoaded) return undefined
    this.#loading ??= this.#load().finally(() => {
      this.#loading = undefined
    })
    return this.#loading
  }

  async #load(): Promise<void> {
    const addTo = await this.#service.load()
    addTo(this.#server)
    this.#isLoaded = true
  }
}
