/**
 * The security part of the topology record, which holds the access rules and the revoked credentials. Every node
 * receives both with the topology, so they take effect everywhere without a restart. Clients never receive them.
 *
 * A record without rules and revocations omits this part.
 */

export type Permission = 'read' | 'write' | 'delete' | 'admin' | 'monitor'

/**
 * Grants permissions on keys and channels. A pattern is either an exact name or a prefix followed by `*`. No other
 * character is special.
 */
export interface AccessRule {
  /** The pattern of keys that the rule covers. An empty pattern covers no key. */
  readonly pattern: string
  /** The names of the regions to which the rule applies. An empty list means every region. */
  readonly regions: readonly string[]
  /** The patterns of the channels that the rule covers. An empty list covers no channel. */
  readonly channels: readonly string[]
  readonly permissions: readonly Permission[]
  readonly roles: readonly string[]
}

/** A revoked credential, which nodes refuse even if it is otherwise valid. */
export interface Revocation {
  /** The name of the caller, the id of a token (`jti`) or the SHA-256 of a certificate. */
  readonly id: string
  /**
   * The time at which the credential expires anyway, in milliseconds since the Unix epoch, or 0 if it never expires.
   */
  readonly untilMs: number
}

export interface SecurityRecord {
  readonly rules: readonly AccessRule[]
  readonly revoked: readonly Revocation[]
  /**
   * The key with which a node signs tokens that vouch for a caller to other nodes. It has 64 hexadecimal digits, and
   * only nodes know it. The key is undefined until a node that requires credentials has generated it.
   */
  readonly callerKey?: string
  /**
   * The rules of the configuration that was last applied, without the changes of commands. While an application is
   * unfinished, there are several versions, and the cluster may have parts of each.
   */
  readonly appliedRules?: readonly (readonly AccessRule[])[]
}

export const NO_SECURITY: SecurityRecord = { rules: [], revoked: [] }

export const RULES_MAX = 1000
export const APPLIED_VERSIONS_MAX = 4
export const REVOKED_MAX = 4096
/** Maximum bytes of the id of a credential. */
export const CREDENTIAL_ID_BYTES_MAX = 256

export type SecurityChange =
  /** Replaces all rules. */
  | {
      readonly kind: 'AccessRulesChanged'
      /** The change applies only if the current rules equal this list. */
      readonly expected: readonly AccessRule[]
      readonly rules: readonly AccessRule[]
    }
  /** Revokes a credential, and removes the revocations that expired before `nowMs` from the record. */
  | { readonly kind: 'CredentialRevoked'; readonly revocation: Revocation; readonly nowMs: number }
  /** Accepts a revoked credential again. */
  | { readonly kind: 'CredentialRestored'; readonly id: string }
  /** Sets the cluster's `callerKey`, which can be set only once. */
  | { readonly kind: 'CallerKeyMade'; readonly key: string }
  | { readonly kind: 'AppliedRulesRecorded'; readonly versions: readonly (readonly AccessRule[])[] }

export function isEmpty({ rules, revoked, callerKey, appliedRules }: SecurityRecord): boolean {
  return rules.length + revoked.length === 0 && callerKey === undefined && appliedRules === undefined
}
