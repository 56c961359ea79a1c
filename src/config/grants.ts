/** Compares lists of access rules by what they grant, however the grants are divided among the rules. */

import type { AccessRuleMessage } from '../wire/services/admin.ts'

/** Returns the grants that are in `rules` but not in `others`, as rules with one role and one permission each. */
export function grantsBeyond(
  rules: readonly AccessRuleMessage[],
  others: readonly AccessRuleMessage[],
): AccessRuleMessage[] {
  const known = grantsOf(others)
  return [...grantsOf(rules)].flatMap(([key, grant]) => (known.has(key) ? [] : [grant]))
}

export function isSameAccess(
  rules: readonly AccessRuleMessage[],
  others: readonly AccessRuleMessage[],
): boolean {
  return grantsBeyond(rules, others).length === 0 && grantsBeyond(others, rules).length === 0
}

function grantsOf(rules: readonly AccessRuleMessage[]): Map<string, AccessRuleMessage> {
  const grants = new Map<string, AccessRuleMessage>()
  for (const { pattern, regions, channels, roles, permissions } of rules) {
    const place = [pattern, [...new Set(regions)].sort(), [...new Set(channels)].sort()]
    for (const role of roles)
      for (const permission of permissions) {
        const grant = { pattern, regions, channels, roles: [role], permissions: [permission] }
        grants.set(JSON.stringify([place, role, permission]), grant)
      }
  }
  return grants
}
