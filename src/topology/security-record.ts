/**
 * What the topology record holds for security: the access rules, and the credentials that were revoked. Every node
 * learns both with the topology, so they take effect everywhere without a restart. Clients never receive them.
 *
 * A record without rules and revocations has no such part.
 */

export type Permission = 'read' | 'write' | 'delete' | 'admin' | 'monitor'

/**
 * Grants permissions on keys and channels. A pattern is a name, or the start of names followed by `*`; every other character
 * stands for itself.
 */
export interface AccessRule {
  /** Of keys. Empty: none. */
  readonly pattern: string
  /** Names. Empty: every region. */
  readonly regions: readonly string[]
  /** Patterns of channels. Empty: none. */
  readonly channels: readonly string[]
  readonly permissions: readonly Permission[]
  readonly roles: readonly string[]
}

/** A credential that is refused though it is valid otherwise. */
export interface Revocation {
  /** The name of the caller, the id of a token (`jti`) or the SHA-256 of a certificate. */
  readonly id: string
  /** When the credential ends on its own, in milliseconds since the Unix epoch. 0: never. */
  readonly untilMs: number
}

export interface SecurityRecord {
  readonly rules: readonly AccessRule[]
  readonly revoked: readonly Revocation[]
  /**
   * 64 hexadecimal digits that only nodes know: with it a node vouches for a caller to the others. Undefined until a node that asks
   * for credentials has made one.
   */
  readonly callerKey?: string
}

export const NO_SECURITY: SecurityRecord = { rules: [], revoked: [] }

export const RULES_MAX = 1000
export const REVOKED_MAX = 4096
/** Maximum bytes of the id of a credential. */
export const CREDENTIAL_ID_BYTES_MAX = 256

export type SecurityChange =
  /** Replaces all rules. */
  | {
      readonly kind: 'AccessRulesChanged'
      /** The rules that this change expects. */
      readonly expected: readonly AccessRule[]
      readonly rules: readonly AccessRule[]
    }
  /** Refuses a credential. Revocations that ended before `nowMs` leave the record. */
  | { readonly kind: 'CredentialRevoked'; readonly revocation: Revocation; readonly nowMs: number }
  /** Accepts a revoked credential again. */
  | { readonly kind: 'CredentialRestored'; readonly id: string }
  /** There is one from then on. */
  | { readonly kind: 'CallerKeyMade'; readonly key: string }

export function isEmpty({ rules, revoked, callerKey }: SecurityRecord): boolean {
  return rules.length + revoked.length === 0 && callerKey === undefined
}
