/** Port that checks signed tokens (JSON Web Tokens, RFC 7519), and its options. */

import type { Identity } from './identity.ts'

export interface TokenVerifier {
  /**
   * @throws CacheError UNAUTHENTICATED with the reason, which never names the token; UNAVAILABLE while no keys are known
   */
  verify(token: string): Promise<Identity>
  /** Whether the key that signed the token of this identity is no longer among the keys. */
  isWithdrawn?(identity: Identity): boolean
}

export interface SignedTokenOptions {
  readonly keys: TokenKeys
  readonly issuer?: string
  readonly audience?: string
  /** By how much clocks may differ. */
  readonly leewayMs: number
  /** Where the roles are: names of claims, one inside the other. */
  readonly roles: readonly string[]
  /** The same for the name of the caller. */
  readonly name: readonly string[]
}

/** Where the keys come from that tokens are checked with. */
export type TokenKeys =
  | { readonly type: 'secret'; readonly secret: string }
  | { readonly type: 'secretFile' | 'publicKey'; readonly path: string }
  | { readonly type: 'jwksFile'; readonly path: string }
  | { readonly type: 'jwksUrl'; readonly url: string }
