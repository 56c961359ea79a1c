/**
 * Opens TLS connections and verifies that the peer is the node at the dialled address. The peer's certificate must be
 * signed by an authority that this process trusts, and must name the dialled host.
 *
 * TLS sessions are resumed, which spares both ends the costly part of the handshake. A resumed handshake does not check
 * the certificate, so a session is discarded when the peer's certificate expires or this process's certificates change.
 *
 * With `fallsBack`, a peer that does not support TLS yet is dialled again without TLS. This option is for nodes of a
 * cluster that is migrating to TLS, and gives no protection against an attacker who can modify traffic.
 */

import { isIP, type Socket } from 'node:net'
import { connect, type TLSSocket } from 'node:tls'
import type { Address } from '../../kernel/address.ts'
import { connectPlain, type Destination, socketOptions, whenConnected } from '../system/connect-socket.ts'
import type { CertificateFiles } from './certificate-files.ts'
import { isOtherProtocol, tlsError } from './tls-error.ts'

interface Session {
  readonly ticket: Buffer
  /** The version number of this process's certificates when the session was created. */
  readonly number: number
  readonly endsMs: number
}

/** The time for which a peer without TLS is dialled in plaintext before TLS is tried again. */
const PLAIN_MS = 10_000
const SESSIONS_MAX = 1000

export class TlsConnector {
  readonly #files: CertificateFiles
  readonly #fallsBack: boolean
  readonly #sessions = new Map<string, Session>()
  /** Maps a peer's address to the time until which the peer is dialled without TLS. */
  readonly #plainUntilMs = new Map<string, number>()

  constructor(files: CertificateFiles, { fallsBack = false }: { readonly fallsBack?: boolean } = {}) {
    this.#files = files
    this.#fallsBack = fallsBack
  }

  /**
   * Resolves with a connection that is ready for HTTP/2.
   * @param signal aborts the attempt
   * @param opened an existing TCP connection to use. By default, a new connection is opened.
   * @throws CacheError if the TLS handshake or its checks fail, or a Node.js error if no connection can be made
   */
  async connect(address: Destination, signal: AbortSignal, opened?: Socket): Promise<Socket> {
    const name = nameOf(address)
    if (this.#fallsBack && (this.#plainUntilMs.get(name) ?? 0) > Date.now())
      return opened ?? (await connectPlain(address, signal))
    await this.#files.refreshIfDue()
    try {
      return await this.#encrypted(address, signal, opened)
    } catch (error) {
      this.#sessions.delete(name)
      if (!this.#fallsBack || !isOtherProtocol(error)) throw tlsError(error, name) ?? error
      this.#plainUntilMs.set(name, Date.now() + PLAIN_MS)
      return connectPlain(address, signal)
    }
  }

  #encrypted(address: Destination, signal: AbortSignal, opened: Socket | undefined): Promise<TLSSocket> {
    const { context, number } = this.#files.current
    const { host } = address
    const name = nameOf(address)
    const former = this.#sessions.get(name)
    const isUsable = former !== undefined && former.number === number && former.endsMs > Date.now()
    const target = opened === undefined ? socketOptions(address, signal) : { socket: opened, host }
    const socket = connect({
      ...target,
      secureContext: context,
      ALPNProtocols: ['h2'],
      // Omit the server name for an IP address, as RFC 6066 requires. The certificate must still name the address.
      ...(isIP(host) === 0 ? { servername: host } : {}),
      ...(isUsable ? { session: former.ticket } : {}),
    })
    socket.setNoDelay()
    socket.on('session', (ticket: Buffer) => {
      if (socket.destroyed) return
      const endsMs = Date.parse(socket.getPeerCertificate().valid_to)
      if (this.#sessions.size >= SESSIONS_MAX) this.#sessions.clear()
      this.#sessions.set(name, { ticket, number, endsMs })
    })
    return whenConnected(socket, 'secureConnect', signal)
  }
}

function nameOf({ host, port }: Address): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}
