/**
 * Encrypts the connections of a node's port. The first byte of a connection shows whether it begins with TLS or with
 * plain HTTP/2, so both kinds can share the port while a cluster migrates to TLS (mode `optional`).
 *
 * A connection that must be refused, because it is unencrypted or has no client certificate, is answered over HTTP/2
 * with the reason from `refusal`, which every client displays. The first byte and the handshake each have a deadline,
 * and only a few handshakes begin per event-loop turn.
 */

import type { Socket } from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import { TaskQueue } from '../../kernel/timing/task-queue.ts'
import type { RemoteTls } from '../../wire/transport.ts'
import { systemScheduler } from '../system/scheduler.ts'
import { type CertificateFiles, TLS_VERSION_MIN } from './certificate-files.ts'
import { remoteTls } from './remote-certificate.ts'

export interface TlsPortOptions {
  readonly certificates: CertificateFiles
  /** Whether TLS is mandatory. With `optional`, unencrypted connections are served too. */
  readonly mode: 'required' | 'optional'
  /** Whether clients must present a certificate from an authority that this node trusts. */
  readonly clients: 'required' | 'optional'
  /** The application protocol that follows the TLS handshake. The default is `h2`. */
  readonly protocol?: 'h2' | 'http/1.1'
  /** Called when a connection is ready for use. */
  opened?(isEncrypted: boolean): void
  /** Called when a connection has failed before it could be used, or when a call on the connection was refused. */
  failed?(address: string, reason: string): void
  /** Time limit for the first byte, and again for the handshake. Default 10 s. */
  readonly timeoutMs?: number
}

/** The first byte of a TLS handshake (RFC 8446, section 5.1). */
const HANDSHAKE = 0x16
const TIMEOUT_MS = 10_000
/** The maximum number of handshakes that begin per event-loop turn. Beginning a handshake takes a few milliseconds. */
export const STEPS_PER_TURN = 8
/**
 * The path of the health service, which is exempt from the TLS rules because load balancers and container platforms
 * call it without credentials or TLS. The answer reveals only whether the node is serving.
 */
const HEALTH_PATH = '/grpc.health.v1.Health/'

export class TlsPort {
  readonly #options: TlsPortOptions
  readonly #server: Server
  readonly #ready: (socket: Socket) => void
  readonly #steps = new TaskQueue(systemScheduler, STEPS_PER_TURN)
  #number: number

  /** @param ready called with each connection once it is ready for the application protocol */
  constructor(options: TlsPortOptions, ready: (socket: Socket) => void) {
    this.#options = options
    this.#ready = ready
    this.#number = options.certificates.current.number
    this.#server = this.#createServer(ready)
  }

  /** Whether more handshakes are waiting than one event-loop turn begins. */
  get isBusy(): boolean {
    return this.#steps.length > STEPS_PER_TURN
  }

  /**
   * Handles a new TCP connection, and starts a TLS handshake if the first byte shows that the client uses TLS.
   * @param ready replaces the port's callback for this connection. The connection then gets a TLS server of its own,
   * because a server does not tell which connection a finished handshake belongs to.
   */
  take(socket: Socket, ready?: (socket: Socket) => void): void {
    const deadline = setTimeout(() => {
      this.#failed(socket, 'it sent nothing')
      socket.destroy()
    }, this.#options.timeoutMs ?? TIMEOUT_MS)
    socket.once('close', () => clearTimeout(deadline))
    socket.once('readable', () => {
      clearTimeout(deadline)
      const first: Buffer | null = socket.read()
      if (first === null) return
      if (first[0] !== HANDSHAKE) {
        socket.unshift(first)
        this.#options.opened?.(false)
        if (ready === undefined) this.#ready(socket)
        else ready(socket)
      } else {
        // Wait one more event-loop turn before the handshake, to notice if the client has already closed the
        // connection.
        systemScheduler.nextTurn(() => this.#enqueue(socket, () => this.#shakeHands(socket, first, ready)))
      }
    })
  }

  /** Returns the client's TLS details, or undefined if the connection is not encrypted. */
  remote(socket: Socket | TLSSocket): RemoteTls | undefined {
    return 'encrypted' in socket && socket.encrypted ? remoteTls(socket, Date.now()) : undefined
  }

  /** Returns the reason why the TLS rules refuse a call, or undefined if the call is allowed. */
  refusal(remote: RemoteTls | undefined, path: string): string | undefined {
    const { mode, clients } = this.#options
    if (path.startsWith(HEALTH_PATH)) return undefined
    if (remote === undefined) {
      return mode === 'optional'
        ? undefined
        : 'this node accepts only encrypted connections: connect with `tls` and the certificate of its authority (RINGCACHE_CA)'
    }
    if (clients === 'optional' || remote.certificate !== undefined) return undefined
    return `this node requires a client certificate, but ${remote.refused ?? 'none was presented'}: give \`cert\` and \`key\` of one that its authority signed (RINGCACHE_CERT, RINGCACHE_KEY). For a token alone, its cluster.yaml needs \`clients: certificate-or-token\` in the section \`tls\` and at least one token in \`auth\`, and the node must be restarted`
  }

  #createServer(ready: (socket: Socket) => void): Server {
    const options = this.#options
    const server = createServer({
      ...options.certificates.current.texts,
      minVersion: TLS_VERSION_MIN,
      ALPNProtocols: [options.protocol ?? 'h2'],
      handshakeTimeout: options.timeoutMs ?? TIMEOUT_MS,
      // Accept any client here and let `refusal` decide later, because closing the connection would not tell the client
      // the reason.
      requestCert: true,
      rejectUnauthorized: false,
    })
    server.on('secureConnection', (socket: TLSSocket) => {
      // Ignore socket errors, because HTTP/2 reports a broken connection through its session.
      socket.on('error', () => {})
      options.opened?.(true)
      ready(socket)
    })
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket: TLSSocket) => {
      // Destroy the socket, because Node.js leaves it open after a handshake timeout.
      socket.destroy()
      // Do not report a failure if the client simply disconnected. Probes that check for an open port do that.
      if (error.code === 'ECONNRESET') return
      this.#failed(socket, reasonOf(error))
    })
    return server
  }

  /**
   * Starts the TLS handshake, unless the client has already disconnected. When many clients connect at once, wasted
   * handshakes would delay the remaining clients until they time out too.
   */
  #shakeHands(socket: Socket, first: Buffer, ready: ((socket: Socket) => void) | undefined): void {
    if (socket.readableEnded) return
    socket.unshift(first)
    this.#useNewest()
    const server = ready === undefined ? this.#server : this.#createServer(ready)
    server.emit('connection', socket)
  }

  #enqueue(socket: Socket, step: () => void): void {
    this.#steps.enqueue(() => {
      if (!socket.destroyed) step()
    })
  }

  /**
   * Switches to the newest certificates for new connections. Earlier TLS sessions cannot be resumed after the switch,
   * so clients are verified again.
   */
  #useNewest(): void {
    const { number, texts } = this.#options.certificates.current
    if (number === this.#number) return
    this.#number = number
    this.#server.setSecureContext({ ...texts, minVersion: TLS_VERSION_MIN })
  }

  #failed(socket: Socket, reason: string): void {
    this.#options.failed?.(`${socket.remoteAddress}:${socket.remotePort}`, reason)
  }
}

function reasonOf(error: NodeJS.ErrnoException & { reason?: string }): string {
  return error.reason ?? error.message
}
