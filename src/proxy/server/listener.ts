/** The TCP port of a proxy, with or without TLS. */

import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import type { CertificateFiles } from '../../adapters/tls/certificate-files.ts'
import { TlsPort } from '../../adapters/tls/tls-port.ts'
import type { Address } from '../../kernel/address.ts'
import { CONNECTIONS_MAX } from '../limits.ts'

/** Connections beyond CONNECTIONS_MAX that are in their handshake, or are being told of the limit. */
const SPARE_CONNECTIONS = 1000
/** TCP then finds clients whose machines have gone. */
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
    // A connection that could not be accepted does not end the server.
    this.#server.on('error', () => {})
    this.#server.on('connection', (socket) => {
      socket.on('error', () => {})
      this.#sockets.add(socket)
      socket.once('close', () => this.#sockets.delete(socket))
      // A client that leaves before its handshake has ended is owed nothing.
      socket.allowHalfOpen = tls === undefined
      if (tls === undefined) accept(socket)
      else tls.take(socket)
    })
  }

  /** Returns the port, which the system chooses if 0 is given. */
  async listen({ host, port }: Address): Promise<number> {
    await once(this.#server.listen({ host, port }), 'listening')
    const address = this.#server.address()
    return typeof address === 'object' && address !== null ? address.port : port
  }

  /** Accepts no further connections, and closes those that are left after `drain`. */
  async close(drain: () => Promise<void>): Promise<void> {
    this.#server.close()
    await drain()
    for (const socket of this.#sockets) socket.destroy()
  }
}
