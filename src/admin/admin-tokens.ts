/** Gives admin calls the token of a client, which `Credentials` renews before it expires and when a node refuses it. */

import { Credentials, type CredentialsPorts, type TokenSource } from '../client/connection/credentials.ts'
import { toCacheError } from '../kernel/errors.ts'
import type { AdminChannelPort } from './admin-client.ts'
import { closedError } from './every-node.ts'

export class AdminTokens {
  readonly #credentials: Credentials
  readonly #waiting: (() => void)[] = []
  #isClosed = false

  constructor(source: TokenSource, ports: Omit<CredentialsPorts, 'failed'>) {
    // Calls report the failure, once there is no valid token.
    this.#credentials = new Credentials(source, { ...ports, failed: () => {} })
    this.#credentials.onChange = () => this.#wake()
  }

  /** @throws CacheError UNAUTHENTICATED when the application's function fails, CLOSED */
  async current(): Promise<string> {
    while (!this.#isClosed) {
      const token = this.#credentials.current
      if (typeof token === 'string') return token
      if (token !== undefined) throw token
      await new Promise<void>((resolve) => this.#waiting.push(resolve))
    }
    throw closedError()
  }

  /** The same channel, which repeats a call once with a new token if the node refuses the old one. */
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
