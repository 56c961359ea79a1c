/**
 * Authenticates the caller of a client's stream: in the handshake, and again when the client sends a new token, while
 * its operations go on.
 *
 * A new token must have the same name and roles as the first, because subscriptions and other long-running requests
 * were authorized for that identity.
 */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Callers } from '../security/callers.ts'
import { ANYONE, type Identity } from '../security/identity.ts'
import type { Remote } from '../wire/transport.ts'

/** The most bytes that may arrive during authentication. It can be small, because clients wait for WELCOME. */
const EARLY_BYTES_MAX = 65_536

export interface SessionCallerEvents {
  /** Called when the caller is authenticated, so that the handshake can continue. */
  onAuthenticated(): void
  onRefused(error: CacheError): void
  /** Called when a new token was not accepted. The previous token stays in force. */
  onRenewalFailed(error: CacheError): void
}

export class SessionCaller {
  identity: Identity = ANYONE
  readonly #callers: Callers
  readonly #remote: Remote
  readonly #events: SessionCallerEvents
  #earlyFrames: Uint8Array[] = []
  #earlyBytes = 0
  #isRenewing = false
  /** The newest token that arrived while another token was being checked. */
  #nextToken: string | undefined
  #isClosed = false

  constructor(callers: Callers, remote: Remote, events: SessionCallerEvents) {
    this.#callers = callers
    this.#remote = remote
    this.#events = events
  }

  /** Checks the token, and reports the result as an event. If the check is synchronous, a refusal is thrown instead. */
  identify(token: string): void {
    const accept = (identity: Identity): void => {
      if (this.#isClosed) return
      this.identity = identity
      this.#events.onAuthenticated()
    }
    const identityOrPromise = this.#callers.identify(this.#remote, token)
    if (identityOrPromise instanceof Promise)
      identityOrPromise.then(accept).catch((error: unknown) => {
        if (!this.#isClosed) this.#events.onRefused(toCacheError(error))
      })
    else accept(identityOrPromise)
  }

  /** Keeps a frame that arrived before the caller was known. @throws CacheError PROTOCOL_ERROR if there are too many */
  bufferEarlyFrame(body: Uint8Array): void {
    this.#earlyBytes += body.length
    if (this.#earlyBytes > EARLY_BYTES_MAX)
      throw new CacheError('PROTOCOL_ERROR', `more than ${EARLY_BYTES_MAX} bytes before WELCOME`)
    this.#earlyFrames.push(body.slice())
  }

  takeEarlyFrames(): readonly Uint8Array[] {
    const frames = this.#earlyFrames
    this.#earlyFrames = []
    return frames
  }

  /** Checks a new token of the client. Only one check runs at a time. */
  renew(token: string): void {
    if (this.#isRenewing) {
      this.#nextToken = token
      return
    }
    this.#isRenewing = true
    void this.#checkNewToken(token).then(() => {
      this.#isRenewing = false
      const next = this.#nextToken
      this.#nextToken = undefined
      if (next !== undefined && !this.#isClosed) this.renew(next)
    })
  }

  /** Ends the stream if the credentials have expired or were revoked. */
  check(): void {
    const refusal = this.#callers.refusal(this.identity)
    if (refusal !== undefined) this.#events.onRefused(refusal)
  }

  /**
   * Ends the stream if the credentials were revoked. A tunnel outlives the token that opened it, because the client
   * renews its token with the target, which the relay does not see.
   */
  checkRevocation(): void {
    const { expiresAtMs: _, ...lastingIdentity } = this.identity
    const refusal = this.#callers.refusal(lastingIdentity)
    if (refusal !== undefined) this.#events.onRefused(refusal)
  }

  close(): void {
    this.#isClosed = true
    this.#earlyFrames = []
  }

  async #checkNewToken(token: string): Promise<void> {
    try {
      const identity = await this.#callers.identify(this.#remote, token)
      if (this.#isClosed) return
      if (isSameCaller(identity, this.identity)) {
        this.identity = identity
        return
      }
      this.#events.onRefused(
        new CacheError(
          'UNAUTHENTICATED',
          `the new token is that of ${identity.name} with other roles, or of a caller other than ${this.identity.name}: connect again`,
        ),
      )
    } catch (error) {
      if (!this.#isClosed) this.#events.onRenewalFailed(toCacheError(error))
    }
  }
}

function isSameCaller(one: Identity, other: Identity): boolean {
  const roles = new Set(other.roles)
  return (
    one.name === other.name &&
    new Set(one.roles).size === roles.size &&
    one.roles.every((role) => roles.has(role))
  )
}
