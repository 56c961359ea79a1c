/** The interface that authenticates a client by its token or by the certificate of its connection. */

import type { Remote } from '../wire/transport.ts'
import type { Identity } from './identity.ts'

export interface Authenticator {
  /** Whether callers currently have to authenticate. Default true. */
  readonly requiresAuthentication?: boolean
  /**
   * Authenticates a caller and returns its identity.
   * @param token the token that the client sent, or an empty string. A token takes precedence over the certificate in
   * `remote`.
   * @throws CacheError UNAUTHENTICATED, synchronously or as a rejection. The message advises the caller, and never
   * contains the token.
   */
  identify(remote: Remote, token: string): Identity | Promise<Identity>
  /** Returns whether the key that signed this caller's token has since been withdrawn by the token's issuer. */
  isWithdrawn?(identity: Identity): boolean
}
