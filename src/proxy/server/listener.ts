/** The TCP port of a proxy, with or without TLS. */

import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import type { CertificateFiles } from '../../adapters/tls/certificate-files.ts'
import { TlsPort } from '../../adapters/tls/tls-port.ts'
import type { Address } from '../../kernel/address.ts'
import { CONNECTIONS_MAX } from '../limits.ts'

/**
 * The number of extra sockets allowed beyond CONNECTIONS_MAX. They leave room for handshakes in progress, and for
 * telling rejected clients that the proxy has too many connections.
 */
const SPARE_CONNECTIONS = 1000
/** The idle time after which TCP sends keep-alive probes, which detect clients whose machines have disappeared. */
const KEEP_ALIVE_MS = 60_000

export class Listener {
  readonly #server = createServer({
    noDelay: true,
    allowHalfOpen: true,
    keepAlive: true,
    keepAliveInitialDelay: KEEP_ALIVE_MS,
  })
  readonly #sockets = new Set<Socket>()

  constructor(certificates: CertificateFiles | undefined, accept: (socket: Socket) => void) {
    const acceptEncrypted = (socket: Socket): void => {
      if ('encrypted' in socket) {
        socket.allowHalfOpen = true
        accept(socket)
      } else
        socket.end('-ERR this proxy accepts only TLS: use a URL that begins with rediss://\r\n', () =>
          socket.destroy(),
        )
    }
    const tls =
      certificates && new TlsPort({ certificates, mode: 'required', clients: 'optional' }, acceptEncrypted)
    this.#server.maxConnections = CONNECTIONS_MAX + SPARE_CONNECTIONS
    // Errors are ignored, so that a failure to accept one connection does not crash the server.
    this.#server.on('error', () => {})
    this.#server.on('connection', (socket) => {
      socket.on('error', () => {})
      this.#sockets.add(socket)
      socket.once('close', () => this.#sockets.delete(socket))
      // A half-open socket lets a client receive replies after it has closed its sending side. With TLS, allow that
      // only after the handshake, because a client that leaves earlier has no replies to receive.
      socket.allowHalfOpen = tls === undefined
      if (tls === undefined) accept(socket)
      else tls.take(socket)
    })
  }

  /** Starts listening and returns the port. If `port` is 0, the operating system chooses the port. */
  async listen({ host, port }: Address): Promise<number> {
    await once(this.#server.listen({ host, port }), 'listening')
    const address = this.#server.address()
    return typeof address === 'object' && address !== null ? address.port : port
  }

  /** Stops accepting connections, waits for `drain`, and then destroys the remaining sockets. */
  async close(drain: () => Promise<void>): Promise<void> {
    this.#server.close()
    await drain()
    for (const socket of this.#sockets) socket.destroy()
  }
}
