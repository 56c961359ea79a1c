/** Chooses how a node authenticates its callers, from its configuration. */

import type { Authenticator } from '../../security/authenticator.ts'
import { ConfiguredAuthenticator } from '../../security/configured-authenticator.ts'
import type { SignedTokenOptions, TokenVerifier } from '../../security/signed-tokens.ts'
import type { StaticToken } from '../../security/tokens.ts'

/** The sections of cluster.yaml about callers. */
export interface CallerSettings {
  readonly auth: {
    readonly mode: 'required' | 'optional'
    readonly tokens: readonly StaticToken[]
    readonly jwt?: SignedTokenOptions
  }
  /** Undefined if connections are not encrypted. */
  readonly tls?: { readonly clients: 'required' | 'optional' } | undefined
}

/** Returns undefined if neither tokens nor TLS are configured, so that there are no credentials to check. */
export async function authenticatorOf(
  { auth, tls }: CallerSettings,
  openVerifier: (options: SignedTokenOptions) => Promise<TokenVerifier>,
): Promise<Authenticator | undefined> {
  const { tokens, jwt } = auth
  if (!asksForTokens(auth) && tls === undefined) return undefined
  // With optional client certificates and no tokens, anybody may call, but a certificate still identifies its owner.
  const mode = asksForTokens(auth) || tls?.clients === 'required' ? auth.mode : 'optional'
  const verifier = jwt && (await openVerifier(jwt))
  return new ConfiguredAuthenticator({ mode, tokens, verifier })
}

/** Whether the configuration decides which callers need credentials. If not, a joining node asks its cluster. */
export function configuresAuthentication({ auth, tls }: CallerSettings): boolean {
  return asksForTokens(auth) || auth.mode === 'optional' || tls?.clients === 'required'
}

function asksForTokens({ tokens, jwt }: CallerSettings['auth']): boolean {
  return tokens.length > 0 || jwt !== undefined
}
