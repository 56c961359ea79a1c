/** The calls of proto/admin.proto for the access rules. */

export interface AccessRuleMessage {
  /** Of keys; empty: none. */
  readonly pattern: string
  /** Empty: all. */
  readonly regions: readonly string[]
  /** Patterns of channels; empty: none. */
  readonly channels: readonly string[]
  readonly permissions: readonly string[]
  readonly roles: readonly string[]
}

export interface ListAccessReply {
  /** None: every caller may do everything. */
  readonly rules: readonly AccessRuleMessage[]
}

export interface ChangeAccessRequest {
  readonly action: 'ALLOW' | 'DENY'
  readonly rule: AccessRuleMessage | null
  /** DENY: even if no rule is left, so that every caller may do everything. */
  readonly open: boolean
}

export interface TestAccessRequest {
  readonly role: string
  readonly permission: string
  /** Empty: `default`. */
  readonly region: string
  /** A key, or with `isChannel` a channel. */
  readonly name: string
  readonly isChannel: boolean
}

export interface TestAccessReply {
  readonly allowed: boolean
  /** The rule that allows it. Missing: none does, or there are no rules, or the role is `admin`. */
  readonly rule?: AccessRuleMessage | null
  readonly reason: string
}

/** Each throws a CacheError when it fails. */
export interface AccessApi {
  listAccess(request: Readonly<Record<never, never>>): Promise<ListAccessReply>
  changeAccess(request: ChangeAccessRequest): Promise<ListAccessReply>
  testAccess(request: TestAccessRequest): Promise<TestAccessReply>
}
