/** Applies changes of access rules and credentials to the topology record. */

import { type ChangeOutcome, refuse } from './outcome.ts'
import {
  type AccessRule,
  isEmpty,
  NO_SECURITY,
  REVOKED_MAX,
  RULES_MAX,
  type SecurityChange,
  type SecurityRecord,
} from './security-record.ts'
import type { Topology } from './topology.ts'

export function applyToSecurity(topology: Topology, change: SecurityChange): ChangeOutcome {
  const former = topology.security ?? NO_SECURITY
  const { rules, revoked } = former
  switch (change.kind) {
    case 'AccessRulesChanged':
      if (!isSameRules(rules, change.expected)) return refuse('the access rules were changed concurrently')
      if (isSameRules(rules, change.rules))
        return refuse('the change would leave the access rules as they are')
      if (change.rules.length > RULES_MAX) return refuse(`at most ${RULES_MAX} rules are allowed`)
      return withSecurity(topology, { ...former, rules: change.rules })
    case 'CredentialRevoked': {
      const { revocation, nowMs } = change
      if (revocation.id === '') return refuse('the credential has no id')
      const others = revoked.filter(
        ({ id, untilMs }) => id !== revocation.id && (untilMs === 0 || untilMs > nowMs),
      )
      if (others.length >= REVOKED_MAX)
        return refuse(`${REVOKED_MAX} credentials are revoked, no more are allowed: restore some of them`)
      return withSecurity(topology, { ...former, revoked: [...others, revocation] })
    }
    case 'CredentialRestored': {
      const others = revoked.filter(({ id }) => id !== change.id)
      if (others.length === revoked.length) return refuse(`${change.id} is not revoked`)
      return withSecurity(topology, { ...former, revoked: others })
    }
    case 'AppliedRulesRecorded':
      if (hasAppliedRules(former, change.versions)) return refuse('these rules are recorded already')
      return withSecurity(topology, { ...former, appliedRules: change.versions })
    case 'CallerKeyMade':
      if (former.callerKey !== undefined) return refuse('the cluster already has a caller key')
      return withSecurity(topology, { ...former, callerKey: change.key })
  }
}

function withSecurity(topology: Topology, security: SecurityRecord): Topology {
  if (!isEmpty(security)) return { ...topology, security }
  const { security: _, ...others } = topology
  return others
}

export function hasAppliedRules(
  { appliedRules = [] }: SecurityRecord,
  versions: readonly (readonly AccessRule[])[],
): boolean {
  return (
    appliedRules.length === versions.length &&
    versions.every((rules, i) => isSameRules(rules, appliedRules[i] ?? []))
  )
}

export function isSameRules(some: readonly AccessRule[], others: readonly AccessRule[]): boolean {
  return some.length === others.length && some.every((rule, i) => isSameRule(rule, others[i] as AccessRule))
}

function isSameRule(one: AccessRule, other: AccessRule): boolean {
  return (
    one.pattern === other.pattern &&
    isSameList(one.regions, other.regions) &&
    isSameList(one.channels, other.channels) &&
    isSameList(one.permissions, other.permissions) &&
    isSameList(one.roles, other.roles)
  )
}

function isSameList(some: readonly string[], others: readonly string[]): boolean {
  return some.length === others.length && some.every((item, i) => item === others[i])
}
