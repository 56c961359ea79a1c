/**
 * A node's gRPC server: the Exchange streams, and the ordinary services added to it.
 *
 * It owns its TCP listener, to report a port in use clearly, and to count and close connections. Bounds: connections,
 * Exchange streams in total and per connection, and HTTP/2 streams per connection. An excess stream receives an ERROR
 * frame with OVERLOADED and is ended.
 *
 * A connection that opens as ringcache's own diallers do takes the direct path (direct/opening.ts). grpc-js gets all others.
 */

import type { Http2Session, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2'
import { createServer, type Socket, type Server as TcpServer } from 'node:net'
import { type ConnectionInjector, Server, ServerCredentials } from '@grpc/grpc-js'
import { parseAddress } from '../../kernel/address.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { ReportRefusal } from '../../kernel/refusal-log.ts'
import type { TransferBudget } from '../../kernel/transfer-budget.ts'
import type { Accept, Remote, TransportPath } from '../../wire/transport.ts'
import { listenError } from '../system/listen-error.ts'
import { TlsPort, type TlsPortOptions } from '../tls/tls-port.ts'
import { AcceptedHttp2 } from './accepted-http2.ts'
import { AcceptedStreams } from './accepted-streams.ts'
import { Admission, type AdmissionOptions, STREAMS_PER_CONNECTION_MAX } from './admission.ts'
import { EXCHANGE_PATHS } from './channel-options.ts'
import { Departures } from './departures.ts'
import { AcceptedDirect } from './direct/direct-ends.ts'
import { refusalOfConnection } from './direct/frames.ts'
import { acceptDirect, isDirectPathOn } from './direct/opening.ts'
import { refuse, takeStreams } from './http2-server.ts'
import { admitRequest } from './request-gate.ts'
import { PINGS_HEADER } from './stream-pings.ts'

export interface GrpcServerOptions extends AdmissionOptions {
  readonly accept: Accept
  /** Is told of the connections, streams and requests that the server refuses. */
  readonly refused?: ReportRefusal
  /** Largest message of the ordinary services, in bytes. Exchange frames have their own limit. Default 32 MiB. */
  readonly messageBytesMax?: number
  /** Limits the memory of unary requests. Default: no limit. */
  readonly transfers?: TransferBudget | undefined
  /** Ordinary services: unary calls, health, reflection. */
  readonly services?: readonly LateService[]
  /** Default: nothing is encrypted. */
  readonly tls?: TlsPortOptions
  /** Whether to accept the direct path. Default: as RINGCACHE_DIRECT says. */
  readonly isDirect?: boolean
}

/** Adds an ordinary service to the server. */
export type GrpcService = (server: Pick<Server, 'addService'>) => void

/** An ordinary service. Loading the usual ones holds up the event loop for so long that a serving node could be replaced. */
export interface LateService {
  /** Whether to load it before the server listens. Otherwise its first call does. */
  readonly isUsual: boolean
  /** Start of the paths of its methods. */
  readonly path: string
  /** Called again by the next call after it failed. */
  load(): Promise<GrpcService>
}

const MIB = 1024 * 1024
/** The calls of the cache that can carry values. The others last long, and would keep their budget for that time. */
const UNARY_PATH = /^\/ringcache\.v1\.Cache\/(?!Watch$|Subscribe$|AcquireLock$)/
const SESSION_MIB_MIN = 32
/** A refused connection is cut after this time if the client does not close it. */
const REFUSED_MS = 1000
/** A connection has this long for the bytes that choose its path. */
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
  /** Those that have not chosen their path yet. */
  readonly #opening: Set<Socket> = new Set()
  readonly #admission: Admission
  readonly #departures = new Departures(KEEPALIVE_TIMEOUT_MS)
  readonly #remotes: WeakMap<Http2Session, Remote> = new WeakMap()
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
      // Answers that wait because the client does not read them. While they take more, no new call begins on the connection.
      'grpc-node.max_session_memory': SESSION_MIB_MIN + Math.ceil((2 * messageBytesMax) / MIB),
      'grpc.max_send_message_length': -1,
      'grpc.keepalive_time_ms': KEEPALIVE_TIME_MS,
      'grpc.keepalive_timeout_ms': KEEPALIVE_TIMEOUT_MS,
    })
    this.#injector = this.#server.createConnectionInjector(ServerCredentials.createInsecure())
    const services = (options.services ?? []).map((service) => new LoadedOnce(service, this.#server))
    takeStreams(this.#server, this.#take, (path, stream) => {
      const loading = services.find((one) => path.startsWith(one.path))?.ready()
      const { transfers } = options
      if (transfers === undefined || !UNARY_PATH.test(path)) return loading
      const admit = (): Promise<void> =>
        admitRequest(stream, transfers, messageBytesMax, (refusal) =>
          options.refused?.('a gRPC call', refusal, this.#remoteOfSession(stream.session)?.address ?? ''),
        )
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
    // What fails now is reported by the first call, which tries again.
    await Promise.allSettled(server.#usual.map((one) => one.ready()))
    await new Promise<void>((resolve, reject) => {
      const failed = (error: NodeJS.ErrnoException): void => {
        server.#injector.destroy()
        reject(listenError(error, address, port))
      }
      server.#listener.once('error', failed)
      // Workers of Node.js's cluster module would otherwise share the port, each with a part of its connections.
      server.#listener.listen({ port, host, exclusive: true }, () => {
        server.#listener.removeListener('error', failed)
        resolve()
      })
    })
    return server
  }

  /** Open Exchange streams. */
  get streams(): number {
    return this.#admission.streams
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
    // The listener reports its end before the sockets do, and direct streams end with those.
    await Promise.all(
      [...this.#sockets].map((socket) => new Promise((resolve) => socket.once('close', resolve))),
    )
    clearTimeout(cut)
    this.#injector.destroy()
    this.#server.forceShutdown()
  }

  #connected(socket: Socket): void {
    this.#sockets.add(socket)
    socket.once('close', () => this.#sockets.delete(socket))
    // HTTP/2 reports a broken connection through its session. Without a listener here, it would be an uncaught error.
    socket.on('error', () => {})
    if (this.#admission.isCrowded) this.#departures.probe()
    const refusal = this.#admission.connected(socket)
    if (refusal !== undefined) {
      const address = `${socket.remoteAddress}:${socket.remotePort}`
      this.#options.refused?.('a connection', { code: 'OVERLOADED', message: refusal }, address)
      // Behind TLS nobody would understand it.
      if (this.#tls === undefined) socket.end(refusalOfConnection(refusal))
      else socket.end()
      setTimeout(() => socket.destroy(), REFUSED_MS).unref()
      return
    }
    if (this.#tls === undefined) void this.#choosePath(socket)
    else this.#tls.take(socket)
  }

  /** Reads the first bytes of a connection, which choose its path. */
  async #choosePath(socket: Socket): Promise<void> {
    this.#departures.pace(socket)
    const remote = this.#remoteOf(socket, 'direct')
    // The direct path has no frame for a refusal. The peer connects again, and learns the reason from node:http2.
    const isAllowed = this.#isDirect && this.#tls?.refusal(remote.tls, EXCHANGE_PATHS.cache) === undefined
    const deadline = setTimeout(() => socket.destroy(), OPENING_TIMEOUT_MS).unref()
    this.#opening.add(socket)
    // A connection that fails now has no stream yet, so there is nobody to tell.
    const service = isAllowed ? await acceptDirect(socket).catch(() => void socket.destroy()) : undefined
    this.#opening.delete(socket)
    clearTimeout(deadline)
    if (!this.#listener.listening) socket.destroy()
    if (socket.destroyed) return
    if (service === undefined) return this.#injector.injectConnection(socket)
    const carrier = new AcceptedDirect(socket)
    this.#departures.keepAlive(carrier, () => carrier.takeActivity())
    if (service === 'cache') this.#departures.watch(carrier)
    this.#streams.accept(service, carrier, remote)
  }

  #remoteOf(socket: Socket, path: TransportPath): Remote {
    const tls = this.#tls?.remote(socket)
    const address = `${socket.remoteAddress}:${socket.remotePort}`
    return tls === undefined ? { address, path } : { address, path, tls }
  }

  /** @returns undefined when the connection has ended */
  #remoteOfSession(session: Http2Session | undefined): Remote | undefined {
    if (session === undefined || session.destroyed) return undefined
    const remote = this.#remotes.get(session) ?? this.#remoteOf(session.socket, 'http2')
    this.#remotes.set(session, remote)
    return remote
  }

  /** Takes the Exchange streams; grpc-js gets the rest. */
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
    this.#streams.accept(service, new AcceptedHttp2(http2, isAlone, PINGS_HEADER in headers), remote)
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

  /** @returns undefined once the service is there */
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
