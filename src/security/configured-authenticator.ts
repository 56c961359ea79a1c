/**
 * Authenticates callers by the methods in the `auth` section of cluster.yaml: static tokens, signed tokens and client
 * certificates. All three methods can be enabled at once.
 */

import { CacheError } from '../kernel/errors.ts'
import type { Remote } from '../wire/transport.ts'
import type { Authenticator } from './authenticator.ts'
import { ANYONE, type Identity } from './identity.ts'
import type { TokenVerifier } from './signed-tokens.ts'
import { type StaticToken, StaticTokens } from './tokens.ts'

export interface AuthenticatorOptions {
  /**
   * With `optional`, a caller without credentials gets the identity ANYONE. Wrong credentials are refused in both
   * modes.
   */
  readonly mode: 'required' | 'optional'
  readonly tokens: readonly StaticToken[]
  readonly verifier?: TokenVerifier | undefined
}

const SIGNED = /^[\w-]+\.[\w-]*\.[\w-]*$/

export class ConfiguredAuthenticator implements Authenticator {
  readonly #options: AuthenticatorOptions
  readonly #tokens: StaticTokens

  constructor(options: AuthenticatorOptions) {
    this.#options = options
    this.#tokens = new StaticTokens(options.tokens)
  }

  identify({ tls }: Remote, token: string): Identity | Promise<Identity> {
    if (token !== '') return this.#byToken(token)
    const certificate = tls?.certificate
    if (certificate !== undefined) {
      const { name, units, fingerprint, expiresAtMs } = certificate
      return { name, roles: units, proof: 'certificate', expiresAtMs, credential: fingerprint }
    }
    if (this.#options.mode === 'optional') return ANYONE
    throw new CacheError(
      'UNAUTHENTICATED',
      'this cluster asks for credentials: give connect the option `auth: { token }`, or set RINGCACHE_TOKEN (calls without a client: the metadata `authorization: Bearer TOKEN`)',
    )
  }

  isWithdrawn(identity: Identity): boolean {
    return this.#options.verifier?.isWithdrawn?.(identity) === true
  }

  #byToken(token: string): Identity | Promise<Identity> {
    const { verifier } = this.#options
    if (verifier !== undefined && SIGNED.test(token)) return verifier.verify(token)
    const found = this.#tokens.find(token)
    if (found !== undefined) return found
    throw new CacheError(
      'UNAUTHENTICATED',
      'this cluster does not know the token: check that it is complete, and that cluster.yaml has its hash',
    )
  }
}
