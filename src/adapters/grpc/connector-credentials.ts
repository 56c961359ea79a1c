/**
 * Lets grpc-js connect through `TlsConnector` or a relay, so that every connection is made and checked in the same way. The
 * methods that begin with an underscore are internals of grpc-js. Its version is pinned, and the tests of admin calls
 * over TLS fail if these methods change.
 */

import type { Socket } from 'node:net'
import { CallCredentials, ChannelCredentials } from '@grpc/grpc-js'
import { CacheError } from '../../kernel/errors.ts'

type Connector = ReturnType<ChannelCredentials['_createSecureConnector']>

/** Turns the TCP connection that grpc-js has opened into the connection that HTTP/2 uses. */
export type Upgrade = (opened: Socket, signal: AbortSignal) => Promise<Socket>

export class ConnectorCredentials extends ChannelCredentials {
  /** The error of TLS or of the relay in the last connection attempt, if there was such an error. */
  failure: CacheError | undefined
  readonly #upgrade: Upgrade

  constructor(upgrade: Upgrade) {
    super()
    this.#upgrade = upgrade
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
    this.failure = undefined
    try {
      return await this.#upgrade(opened, signal)
    } catch (error) {
      this.failure = error instanceof CacheError ? error : undefined
      throw error
    }
  }
}
