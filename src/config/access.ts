/**
 * The `access` section of cluster.yaml. Its rules define what callers may do until the cluster stores rules of its own.
 */

import { PERMISSIONS } from '../security/access.ts'
import { mistakeIn, mistakeInAll } from '../security/access-rules.ts'
import type { AccessRule, Permission } from '../topology/security-record.ts'
import { choice, type Kind, names } from './kinds.ts'
import { inherited, list, required, type Schema, section } from './option.ts'
import type { Problem } from './problems.ts'

export interface AccessSection {
  pattern?: string | undefined
  regions?: readonly string[] | undefined
  channels?: readonly string[] | undefined
  permissions: readonly Permission[]
  roles: readonly string[]
}

const pattern: Kind<string> = {
  allowed: 'a key, or a key prefix followed by *',
  example: 'such as user:*',
  text: true,
  parse: (value) => (typeof value === 'string' && value !== '' ? value : undefined),
}

const patterns: Kind<readonly string[]> = {
  allowed: 'a list of channels, or of channel prefixes followed by *',
  example: 'such as [news:*]',
  text: false,
  parse: stringsIn,
}

/**
 * A list of roles. Any non-empty string is allowed, because identity providers and certificates have their own naming
 * conventions.
 */
const roles: Kind<readonly string[]> = {
  allowed: 'a list of roles',
  example: "such as [web, 'read:cache']",
  text: false,
  parse: stringsIn,
}

function stringsIn(value: unknown): readonly string[] | undefined {
  return Array.isArray(value) &&
    value.length > 0 &&
    value.every((one) => typeof one === 'string' && one !== '')
    ? (value as string[])
    : undefined
}

const permissions: Kind<readonly Permission[]> = {
  allowed: 'a list of read, write, delete, admin and monitor',
  example: 'such as [read, write]',
  text: false,
  parse: (value) => {
    const found = stringsIn(value)?.map(choice(...PERMISSIONS).parse)
    return found?.every((one) => one !== undefined) ? [...new Set(found)] : undefined
  },
}

const rule: Schema<AccessSection> = section({
  pattern: inherited(pattern, { description: 'The keys that the rule applies to.', otherwise: 'no keys' }),
  regions: inherited(names, { description: 'The regions that the rule applies to.', otherwise: 'all' }),
  channels: inherited(patterns, {
    description:
      'The message channels that the rule applies to. `read` allows subscribing, and `write` allows publishing.',
    otherwise: 'none',
  }),
  permissions: required(
    permissions,
    'The permissions that the rule grants. `monitor` allows reading status, metrics and events, and `admin` allows changing the cluster. Both apply to the whole cluster.',
  ),
  roles: required(
    roles,
    'The rule applies to callers with one of these roles. The `admin` role has full access without a rule.',
  ),
})

export const access: Schema<AccessSection[]> = list(rule)

export function rulesOf(given: readonly AccessSection[] | undefined): readonly AccessRule[] {
  return (given ?? []).map((one) => ({
    pattern: one.pattern ?? '',
    regions: one.regions ?? [],
    channels: one.channels ?? [],
    permissions: one.permissions,
    roles: [...new Set(one.roles)],
  }))
}

export function accessContradictions(file: { readonly access?: AccessSection[] | undefined }): Problem[] {
  const rules = rulesOf(file.access)
  const whole = mistakeInAll(rules)
  return [
    ...(whole === undefined ? [] : [{ path: ['access'], message: `: ${whole}` }]),
    ...rules.flatMap((one, i) => {
      const mistake = mistakeIn(one)
      return mistake === undefined ? [] : [{ path: ['access', i], message: `: ${mistake}` }]
    }),
  ]
}
