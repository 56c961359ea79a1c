/**
 * Opens encrypted connections and checks that the other end is the node at that address: an authority that this process
 * trusts must have signed its certificate, and the certificate must name the host that is dialled.
 *
 * Sessions are resumed, which spares both ends the costly part of the handshake. Only a complete handshake checks the
 * certificate, so a session ends with the certificate, and with the certificates of this process.
 *
 * With `fallsBack`, a peer that does not speak TLS yet is dialled again without it. It is for nodes of a cluster that
 * changes over, and protects against nobody who can change what is sent.
 */

import { isIP, type Socket } from 'node:net'
import { connect, type TLSSocket } from 'node:tls'
import type { Address } from '../../kernel/address.ts'
import { connectPlain, settled } from '../system/connect-socket.ts'
import type { CertificateFiles } from './certificate-files.ts'
import { isOtherProtocol, tlsError } from './tls-error.ts'

interface Session {
  readonly ticket: Buffer
  /** Of the certificates that this process used. */
  readonly number: number
  readonly endsMs: number
}

/** How long a peer without TLS is dialled without a new attempt at TLS. */
const PLAIN_MS = 10_000
const SESSIONS_MAX = 1000

export class TlsConnector {
  readonly #files: CertificateFiles
  readonly #fallsBack: boolean
  readonly #sessions = new Map<string, Session>()
  /** Until when peers are dialled without TLS. */
  readonly #plainUntilMs = new Map<string, number>()

  constructor(files: CertificateFiles, { fallsBack = false }: { readonly fallsBack?: boolean } = {}) {
    this.#files = files
    this.#fallsBack = fallsBack
  }

  /**
   * Resolves with a connection that is ready for HTTP/2.
   * @param signal ends the attempt
   * @param opened a TCP connection to use; by default one is opened
   * @throws CacheError when the connection is not safe; an error of Node.js when there is none
   */
  async connect(address: Address, signal: AbortSignal, opened?: Socket): Promise<Socket> {
    const name = nameOf(address)
    if (this.#fallsBack && (this.#plainUntilMs.get(name) ?? 0) > Date.now())
      return opened ?? (await connectPlain(address, signal))
    await this.#files.refreshNowAndThen()
    try {
      return await this.#encrypted(address, signal, opened)
    } catch (error) {
      this.#sessions.delete(name)
      if (!this.#fallsBack || !isOtherProtocol(error)) throw tlsError(error, name) ?? error
      this.#plainUntilMs.set(name, Date.now() + PLAIN_MS)
      return connectPlain(address, signal)
    }
  }

  #encrypted(address: Address, signal: AbortSignal, opened: Socket | undefined): Promise<TLSSocket> {
    const { context, number } = this.#files.current
    const { host, port } = address
    const name = nameOf(address)
    const former = this.#sessions.get(name)
    const isUsable = former !== undefined && former.number === number && former.endsMs > Date.now()
    const target = opened === undefined ? { host, port } : { socket: opened, host }
    const socket = connect({
      ...target,
      secureContext: context,
      ALPNProtocols: ['h2'],
      // An IP address may not be a server name (RFC 6066), but its certificate has to name it.
      ...(isIP(host) === 0 ? { servername: host } : {}),
      ...(isUsable ? { session: former.ticket } : {}),
    })
    // On Node.js 20, `connect` ignores the option `noDelay`.
    socket.setNoDelay()
    socket.on('session', (ticket: Buffer) => {
      if (socket.destroyed) return
      const endsMs = Date.parse(socket.getPeerCertificate().valid_to)
      if (this.#sessions.size >= SESSIONS_MAX) this.#sessions.clear()
      this.#sessions.set(name, { ticket, number, endsMs })
    })
    return settled(socket, 'secureConnect', signal)
  }
}

function nameOf({ host, port }: Address): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}
