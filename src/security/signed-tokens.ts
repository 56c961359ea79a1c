/** The interface and options for verifying signed tokens (JSON Web Tokens, RFC 7519). */

import type { Identity } from './identity.ts'

export interface TokenVerifier {
  /**
   * Verifies a token and returns the identity in it.
   * @throws CacheError UNAUTHENTICATED with a reason that never contains the token, or UNAVAILABLE while no keys are
   * known
   */
  verify(token: string): Promise<Identity>
  /** Returns whether the key that signed this identity's token has been removed from the trusted keys. */
  isWithdrawn?(identity: Identity): boolean
}

export interface SignedTokenOptions {
  readonly keys: TokenKeys
  readonly issuer?: string
  readonly audience?: string
  /** The tolerated clock skew between the token's issuer and this node. */
  readonly leewayMs: number
  /** The path to the caller's roles in the token, as a list of nested claim names. */
  readonly roles: readonly string[]
  /** The path to the caller's name in the token, as a list of nested claim names. */
  readonly name: readonly string[]
}

/** The source of the keys that verify the signatures of tokens. */
export type TokenKeys =
  | { readonly type: 'secret'; readonly secret: string }
  | { readonly type: 'secretFile' | 'publicKey'; readonly path: string }
  | { readonly type: 'jwksFile'; readonly path: string }
  | { readonly type: 'jwksUrl'; readonly url: string }
