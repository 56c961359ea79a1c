/** Checks and changes lists of access rules. */

import { type AccessRule, type Permission, RULES_MAX } from '../topology/security-record.ts'
import { PERMISSIONS } from './access.ts'

/** The maximum length of each list in a rule: regions, channels and roles. */
const NAMES_MAX = 100
const NAME_BYTES_MAX = 256
const PATTERN_BYTES_MAX = 1024
/** The permissions that apply to the whole cluster instead of to keys. */
const ON_CLUSTER: readonly Permission[] = ['admin', 'monitor']

/**
 * Validates an access rule.
 * @returns a message that says what is wrong and how to fix it, or undefined if the rule is valid
 */
export function mistakeIn(rule: AccessRule): string | undefined {
  const { pattern, regions, channels, permissions, roles } = rule
  const wrong = [pattern, ...channels].find((one) => one.slice(0, -1).includes('*'))
  if (wrong !== undefined)
    return `the pattern ${JSON.stringify(wrong)} has a * inside: it may only be the last character, for all names with this beginning`
  if ([pattern, ...channels].some((one) => Buffer.byteLength(one) > PATTERN_BYTES_MAX))
    return `a pattern has at most ${PATTERN_BYTES_MAX} bytes`
  const unknown = permissions.find((one) => !PERMISSIONS.includes(one))
  if (unknown !== undefined) return `there is no permission ${unknown}; there are ${PERMISSIONS.join(', ')}`
  if (permissions.length === 0) return `a rule gives at least one permission: ${PERMISSIONS.join(', ')}`
  if (roles.length === 0) return 'a rule names at least one role'
  const names = [...regions, ...roles]
  if (names.some((one) => one === '' || Buffer.byteLength(one) > NAME_BYTES_MAX))
    return `names of regions and roles have 1 to ${NAME_BYTES_MAX} bytes`
  if (Math.max(regions.length, channels.length, roles.length) > NAMES_MAX)
    return `a rule has at most ${NAMES_MAX} regions, channels and roles`
  const onCluster = permissions.filter((one) => ON_CLUSTER.includes(one))
  if (onCluster.length > 0 && ((pattern !== '' && pattern !== '*') || regions.length > 0))
    return `${onCluster.join(' and ')} holds for the whole cluster: write it in a rule of its own, without a pattern and regions`
  if (pattern === '' && channels.length === 0 && onCluster.length < permissions.length)
    return 'a rule needs a pattern of keys, such as user:* or *, or of channels'
  return undefined
}

/**
 * Returns `rules` plus the rule `added`. If an existing rule differs only in its permissions, the two rules are merged.
 */
export function withRule(rules: readonly AccessRule[], added: AccessRule): readonly AccessRule[] {
  const at = rules.findIndex((one) => hasSameScope(one, added) && isSameSet(one.roles, added.roles))
  const known = rules[at]
  if (known === undefined) return [...rules, { ...added, permissions: inOrder(added.permissions) }]
  const permissions = inOrder([...known.permissions, ...added.permissions])
  return rules.with(at, { ...known, permissions })
}

/**
 * Revokes `taken.permissions` from `taken.roles`, and returns the resulting copy of `rules`. Only rules with the same
 * pattern, regions and channels as `taken` are affected.
 */
export function withoutRule(rules: readonly AccessRule[], taken: AccessRule): readonly AccessRule[] {
  return rules.flatMap((one) => {
    if (!hasSameScope(one, taken)) return [one]
    const others = one.roles.filter((role) => !taken.roles.includes(role))
    const left = one.permissions.filter((permission) => !taken.permissions.includes(permission))
    if (others.length === one.roles.length || left.length === one.permissions.length) return [one]
    const theirs = one.roles.filter((role) => taken.roles.includes(role))
    return [
      ...(others.length === 0 ? [] : [{ ...one, roles: others }]),
      ...(left.length === 0 ? [] : [{ ...one, roles: theirs, permissions: left }]),
    ]
  })
}

/** Validates the list as a whole. @returns an error message if there are too many rules */
export function mistakeInAll(rules: readonly AccessRule[]): string | undefined {
  return rules.length > RULES_MAX
    ? `there are ${rules.length} rules; at most ${RULES_MAX} are allowed`
    : undefined
}

function hasSameScope(one: AccessRule, other: AccessRule): boolean {
  return (
    one.pattern === other.pattern &&
    isSameSet(one.regions, other.regions) &&
    isSameSet(one.channels, other.channels)
  )
}

function isSameSet(some: readonly string[], others: readonly string[]): boolean {
  const all = new Set([...some, ...others])
  return all.size === new Set(some).size && all.size === new Set(others).size
}

function inOrder(permissions: readonly Permission[]): readonly Permission[] {
  return PERMISSIONS.filter((permission) => permissions.includes(permission))
}
