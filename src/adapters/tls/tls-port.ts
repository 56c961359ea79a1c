/**
 * Encrypts the connections of a node's port. The first byte of a connection tells whether it begins with TLS or with
 * HTTP/2, so that both can share the port while a cluster changes over (`optional`).
 *
 * A connection that has to be refused, because it is not encrypted or its client shows no certificate, gets its answer
 * over HTTP/2: `refusal` says why, and every client shows that. Bounds: the first byte and the handshake have a
 * deadline, and only a few handshakes begin in one turn of the event loop.
 */

import type { Socket } from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import { TaskQueue } from '../../kernel/task-queue.ts'
import type { RemoteTls } from '../../wire/transport.ts'
import { systemScheduler } from '../system/scheduler.ts'
import { type CertificateFiles, TLS_VERSION_MIN } from './certificate-files.ts'
import { remoteTls } from './remote-certificate.ts'

export interface TlsPortOptions {
  readonly certificates: CertificateFiles
  /** `optional`: connections without TLS are served, too. */
  readonly mode: 'required' | 'optional'
  /** `required`: clients need a certificate of an authority that this node trusts. */
  readonly clients: 'required' | 'optional'
  /** What follows the handshake. Default `h2`. */
  readonly protocol?: 'h2' | 'http/1.1'
  /** A connection may be used. */
  opened?(isEncrypted: boolean): void
  /** A connection failed before it could be used, or a call on it was refused. */
  failed?(address: string, reason: string): void
  /** Time limit for the first byte, and again for the handshake. Default 10 s. */
  readonly timeoutMs?: number
}

/** The first byte of a TLS handshake (RFC 8446, section 5.1). */
const HANDSHAKE = 0x16
const TIMEOUT_MS = 10_000
/** Beginning a handshake takes a few milliseconds. */
export const STEPS_PER_TURN = 8
/** Load balancers and container platforms ask without credentials or TLS. The answer says only whether the node serves. */
const HEALTH_PATH = '/grpc.health.v1.Health/'

export class TlsPort {
  readonly #options: TlsPortOptions
  readonly #server: Server
  readonly #ready: (socket: Socket) => void
  readonly #steps = new TaskQueue(systemScheduler, STEPS_PER_TURN)
  #number: number

  /** @param ready receives each connection on which HTTP/2 follows */
  constructor(options: TlsPortOptions, ready: (socket: Socket) => void) {
    this.#options = options
    this.#ready = ready
    const { number, texts } = options.certificates.current
    this.#number = number
    this.#server = createServer({
      ...texts,
      minVersion: TLS_VERSION_MIN,
      ALPNProtocols: [options.protocol ?? 'h2'],
      handshakeTimeout: options.timeoutMs ?? TIMEOUT_MS,
      // `refusal` decides, because a closed connection would not tell the client why.
      requestCert: true,
      rejectUnauthorized: false,
    })
    this.#server.on('secureConnection', (socket: TLSSocket) => {
      // HTTP/2 reports a broken connection through its session.
      socket.on('error', () => {})
      options.opened?.(true)
      ready(socket)
    })
    this.#server.on('tlsClientError', (error: NodeJS.ErrnoException, socket: TLSSocket) => {
      // After a timeout Node.js leaves that to its owner.
      socket.destroy()
      // The client is gone, as after a check whether the port is open.
      if (error.code === 'ECONNRESET') return
      this.#failed(socket, reasonOf(error))
    })
  }

  /** Takes a new TCP connection. */
  take(socket: Socket): void {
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
        this.#ready(socket)
      } else {
        // One more turn reads the end of a connection that the client has given up.
        systemScheduler.nextTurn(() => this.#enqueue(socket, () => this.#shakeHands(socket, first)))
      }
    })
  }

  /** What is known of the client. Undefined: the connection is not encrypted. */
  remote(socket: Socket | TLSSocket): RemoteTls | undefined {
    return 'encrypted' in socket && socket.encrypted ? remoteTls(socket, Date.now()) : undefined
  }

  /** Why a call must be refused, if so. */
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

  /** In a storm, handshakes with clients that have stopped waiting would make the next ones wait too long as well. */
  #shakeHands(socket: Socket, first: Buffer): void {
    if (socket.readableEnded) return
    socket.unshift(first)
    this.#useNewest()
    this.#server.emit('connection', socket)
  }

  #enqueue(socket: Socket, step: () => void): void {
    this.#steps.await(() => {
      if (!socket.destroyed) step()
    })
  }

  /** New certificates count for new connections. With them, sessions can't be resumed, so that clients are checked again. */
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
