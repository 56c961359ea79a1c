/** Port that proves who a client is, from what it sent and from its connection. */

import type { Remote } from '../wire/transport.ts'
import type { Identity } from './identity.ts'

export interface Authenticator {
  /** Whether callers have to prove at present who they are. Default: they have to. */
  readonly requiresAuthentication?: boolean
  /**
   * @param token as the client sent it; '' if it sent none. It wins over the certificate in `remote`.
   * @throws CacheError UNAUTHENTICATED, here or in the promise, with what the caller can do about it. It never names the
   *    token
   */
  identify(remote: Remote, token: string): Identity | Promise<Identity>
  /** Whether the issuer has withdrawn the key that proved this identity. */
  isWithdrawn?(identity: Identity): boolean
}
