/**
 * Lets grpc-js connect through `TlsConnector`, so that every connection is made and checked in the same way. The
 * methods that begin with an underscore are internals of grpc-js. Its version is pinned, and the tests of admin calls
 * over TLS fail if these methods change.
 */

import type { Socket } from 'node:net'
import { CallCredentials, ChannelCredentials } from '@grpc/grpc-js'
import { type Address, parseAddress } from '../../kernel/address.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { TlsConnector } from '../tls/tls-connector.ts'

type Connector = ReturnType<ChannelCredentials['_createSecureConnector']>

export class ConnectorCredentials extends ChannelCredentials {
  /** The TLS error of the last connection attempt, if there was such an error. */
  failure: CacheError | undefined
  readonly #tls: TlsConnector
  readonly #address: Address | undefined

  /** @param address the node's address, as `host:port` */
  constructor(tls: TlsConnector, address: string) {
    super()
    this.#tls = tls
    this.#address = parseAddress(address)
  }

  override _isSecure(): boolean {
    return true
  }

  override _equals(other: ChannelCredentials): boolean {
    return other === this
  }

  override _createSecureConnector(
    _target: unknown,
    _options: unknown,
    callCredentials: CallCredentials = CallCredentials.createEmpty(),
  ): Connector {
    const attempts = new AbortController()
    return {
      connect: async (opened: Socket) => ({
        socket: await this.#secure(opened, attempts.signal),
        secure: true,
      }),
      waitForReady: async () => {},
      getCallCredentials: () => callCredentials,
      destroy: () => attempts.abort(),
    }
  }

  async #secure(opened: Socket, signal: AbortSignal): Promise<Socket> {
    if (this.#address === undefined) return opened
    this.failure = undefined
    try {
      return await this.#tls.connect(this.#address, signal, opened)
    } catch (error) {
      this.failure = error instanceof CacheError ? error : undefined
      throw error
    }
  }
}
