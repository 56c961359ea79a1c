/**
 * The HTTP/1.1 listener of a node, which uses the same certificates and TLS rules as the gRPC port (tls-port.ts).
 *
 * The listener limits the number of connections and the size of headers, and allows one request at a time per
 * connection. Each connection has a deadline that only a complete request or a complete response renews, so that a slow
 * sender or reader cannot hold the connection open.
 */

import { createServer as createHttpServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer, type Server, type Socket } from 'node:net'
import type { Address } from '../../kernel/address.ts'
import { callerOf, Shares } from '../../kernel/memory/shares.ts'
import type { ReportRefusal } from '../../kernel/refusal-log.ts'
import { type HttpReply, type HttpRequest, TOKEN_HEADER } from '../../wire/services/http.ts'
import { listenError } from '../process/listen-error.ts'
import { TlsPort, type TlsPortOptions } from '../tls/tls-port.ts'

export interface HttpPortOptions {
  /** Produces the reply to a request. The promise must never reject. */
  answer(request: HttpRequest): Promise<HttpReply>
  readonly tls?: TlsPortOptions | undefined
  readonly refused?: ReportRefusal
  /** The maximum number of open connections. The default is 256. */
  readonly connectionsMax?: number
  /** The time after which a connection is closed unless a request or a response completes. The default is 15 s. */
  readonly deadlineMs?: number
}

const HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'none'; frame-ancestors 'none'",
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
}

interface Connection {
  readonly deadline: NodeJS.Timeout
  isBusy: boolean
}

export class HttpPort {
  readonly #options: HttpPortOptions
  readonly #http = createHttpServer((request, response) => void this.#serve(request, response))
  readonly #listener: Server = createServer({ noDelay: true }, (socket) => this.#connected(socket))
  readonly #tls: TlsPort | undefined
  readonly #shares: Shares
  readonly #sockets = new Set<Socket>()
  readonly #connections = new WeakMap<Socket, Connection>()

  constructor(options: HttpPortOptions) {
    this.#options = options
    this.#shares = new Shares(options.connectionsMax ?? 256)
    this.#tls =
      options.tls && new TlsPort({ ...options.tls, protocol: 'http/1.1' }, (one) => this.#ready(one))
  }

  /** @throws CacheError CONFIGURATION that names the port and what to change */
  listen({ host, port, text }: Address & { readonly text: string }): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#listener.on('error', (error) => reject(listenError(error, text, port, '`http` ')))
      this.#listener.listen({ port, host, exclusive: true }, resolve)
    })
  }

  close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    return new Promise((resolve) => this.#listener.close(() => resolve()))
  }

  #connected(socket: Socket): void {
    socket.on('error', () => {})
    const caller = callerOf(addressOf(socket))
    if (!this.#shares.take(caller)) {
      const message = `the HTTP port has ${this.#shares.used} connections, which is the limit: close some`
      this.#options.refused?.('a connection', { code: 'OVERLOADED', message }, addressOf(socket))
      socket.destroy()
      return
    }
    this.#sockets.add(socket)
    socket.once('close', () => {
      this.#sockets.delete(socket)
      this.#shares.add(caller, -1)
    })
    if (this.#tls === undefined) this.#ready(socket)
    else this.#tls.take(socket)
  }

  #ready(socket: Socket): void {
    const deadline = setTimeout(() => socket.destroy(), this.#options.deadlineMs ?? 15_000).unref()
    socket.once('close', () => clearTimeout(deadline))
    this.#connections.set(socket, { deadline, isBusy: false })
    this.#http.emit('connection', socket)
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { socket, method = '', url: target = '' } = request
    const connection = this.#connections.get(socket)
    if (connection === undefined || connection.isBusy || socket.destroyed) {
      socket.destroy()
      return
    }
    connection.isBusy = true
    connection.deadline.refresh()
    response.once('finish', () => connection.deadline.refresh())
    const tls = this.#tls?.remote(socket)
    const reply = await this.#options.answer({
      method,
      target,
      host: request.headers.host ?? '',
      authorization: request.headersDistinct['authorization'] ?? [],
      token: request.headersDistinct[TOKEN_HEADER] ?? [],
      remote: { address: addressOf(socket), ...(tls && { tls }) },
      refusal: this.#tls?.refusal(tls, ''),
    })
    connection.isBusy = false
    const content = { 'content-type': reply.type, 'content-length': Buffer.byteLength(reply.body) }
    response.writeHead(reply.status ?? 200, { ...HEADERS, ...content, ...reply.headers }).end(reply.body)
  }
}

function addressOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress}:${remotePort}`
}
