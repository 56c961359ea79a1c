/**
 * Supplies the authentication token for admin calls. `Credentials` renews the token before it expires and when a node
 * refuses it.
 */

import { Credentials, type CredentialsPorts, type TokenSource } from '../client/connection/credentials.ts'
import { toCacheError } from '../kernel/errors.ts'
import type { AdminChannelPort } from './admin-client.ts'
import { closedError } from './every-node.ts'

export class AdminTokens {
  readonly #credentials: Credentials
  readonly #waiting: (() => void)[] = []
  #isClosed = false

  constructor(source: TokenSource, ports: Omit<CredentialsPorts, 'failed'>) {
    // Ignore failed renewals here. Admin calls report the failure once no valid token is left.
    this.#credentials = new Credentials(source, { ...ports, failed: () => {} })
    this.#credentials.onChange = () => this.#wake()
  }

  /**
   * Resolves to the current token.
   * @throws CacheError UNAUTHENTICATED if the application's token function fails, or CLOSED after `close`
   */
  async current(): Promise<string> {
    while (!this.#isClosed) {
      const token = this.#credentials.current
      if (typeof token === 'string') return token
      if (token !== undefined) throw token
      await new Promise<void>((resolve) => this.#waiting.push(resolve))
    }
    throw closedError()
  }

  /** Wraps a channel so that a call is retried once with a new token if the node refuses the old token. */
  renewing(channel: AdminChannelPort): AdminChannelPort {
    return {
      address: channel.address,
      close: () => channel.close(),
      call: async (...call) => {
        const token = await this.current()
        const reply = await channel.call(...call).catch((error: unknown) => {
          if (toCacheError(error).code !== 'UNAUTHENTICATED' || !this.#credentials.recordRefusal(token))
            throw error
          return channel.call(...call)
        })
        this.#credentials.recordAcceptance()
        return reply
      },
    }
  }

  close(): void {
    this.#isClosed = true
    this.#credentials.close()
    this.#wake()
  }

  #wake(): void {
    for (const resolve of this.#waiting.splice(0)) resolve()
  }
}
