/** Serves the calls of the admin API for the access rules, on any node. */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { type AccessTable, PERMISSIONS, ruleFor } from '../../security/access.ts'
import { mistakeIn, mistakeInAll, withoutRule, withRule } from '../../security/access-rules.ts'
import { ADMIN_ROLE } from '../../security/identity.ts'
import { hasAppliedRules, isSameRules } from '../../topology/apply-security.ts'
import {
  type AccessRule,
  APPLIED_VERSIONS_MAX,
  NO_SECURITY,
  type Permission,
} from '../../topology/security-record.ts'
import type * as api from '../../wire/services/admin.ts'
import { commitChanges } from './topology-changes.ts'

export interface AccessAdminPorts {
  readonly control: ClusterControl
  /** The access rules in effect on this node, or undefined until the node has a topology. */
  accessTable(): AccessTable | undefined
  /** Whether this node authenticates its callers. */
  requiresAuthentication(): boolean
}

export class AccessAdmin implements Partial<api.AdminApi> {
  readonly #ports: AccessAdminPorts

  constructor(ports: AccessAdminPorts) {
    this.#ports = ports
  }

  async listAccess(): Promise<api.ListAccessReply> {
    return { rules: this.#rules() }
  }

  async changeAccess({ action, rule, open }: api.ChangeAccessRequest): Promise<api.ListAccessReply> {
    const requestedRule = readRule(rule, action === 'ALLOW')
    // Without authentication no caller has a role, so nobody could even remove the rule again.
    if (action === 'ALLOW' && !this.#ports.requiresAuthentication())
      throw invalidArgument(
        'a rule would lock everybody out, because this cluster does not authenticate callers: add `tls` or `auth` to cluster.yaml first',
      )
    let newRules: readonly AccessRule[] | undefined
    await commitChanges(this.#ports.control, (topology) => {
      const expected = (topology.security ?? NO_SECURITY).rules
      if (newRules !== undefined && isSameRules(newRules, expected)) return []
      // The rules of cluster.yaml apply until the topology has rules of its own, so the change starts from them.
      const currentRules = this.#rules()
      newRules =
        action === 'ALLOW'
          ? withRule(currentRules, requestedRule)
          : rulesAfterDenial(currentRules, requestedRule, open)
      if (isSameRules(newRules, expected)) return []
      const mistake = mistakeInAll(newRules)
      if (mistake !== undefined) throw invalidArgument(mistake)
      return [{ kind: 'AccessRulesChanged', expected, rules: newRules }]
    })
    return { rules: newRules ?? [] }
  }

  async recordAppliedRules(request: api.AppliedRulesMessage): Promise<api.AppliedRulesMessage> {
    const versions = request.versions
      .slice(-APPLIED_VERSIONS_MAX)
      .map(({ rules }) => rules.map((rule) => readRule(rule, true)))
    for (const mistake of versions.map(mistakeInAll))
      if (mistake !== undefined) throw invalidArgument(mistake)
    let recorded: readonly (readonly AccessRule[])[] = versions
    await commitChanges(this.#ports.control, (topology) => {
      const { security = NO_SECURITY } = topology
      if (versions.length === 0) recorded = security.appliedRules ?? []
      return hasAppliedRules(security, recorded) ? [] : [{ kind: 'AppliedRulesRecorded', versions }]
    })
    return { versions: recorded.map((rules) => ({ rules })) }
  }

  async testAccess(request: api.TestAccessRequest): Promise<api.TestAccessReply> {
    const { role, name, isChannel } = request
    const region = request.region === '' ? 'default' : request.region
    const permission = readPermission(request.permission)
    const rules = this.#rules()
    if (role === ADMIN_ROLE) return { allowed: true, reason: `the role ${ADMIN_ROLE} may do everything` }
    if (rules.length === 0)
      return { allowed: true, reason: 'there are no rules, so every caller may do everything' }
    const kind = isChannel ? 'channel' : 'key'
    const rule = ruleFor(rules, { role, permission, kind, region, name })
    if (rule === undefined) return { allowed: false, reason: `no rule gives ${role} this permission` }
    return { allowed: true, rule, reason: 'a rule allows it' }
  }

  #rules(): readonly AccessRule[] {
    const table = this.#ports.accessTable()
    if (table === undefined)
      throw new CacheError('NOT_READY', 'the cluster is still starting: no topology is agreed on yet')
    return table.rules
  }
}

function rulesAfterDenial(
  rules: readonly AccessRule[],
  requestedRule: AccessRule,
  mayRemoveLastRule: boolean,
): readonly AccessRule[] {
  const remainingRules = withoutRule(rules, requestedRule)
  if (remainingRules.length === rules.length && remainingRules.every((one, i) => one === rules[i]))
    throw invalidArgument(
      'no rule grants this to these roles: give the pattern, regions and channels as `ringcache access list` shows them',
    )
  if (remainingRules.length > 0 || mayRemoveLastRule) return remainingRules
  throw invalidArgument(
    'this is the last rule, and without rules every caller may do everything: add another rule first, or pass --open to confirm',
  )
}

/** @throws CacheError INVALID_ARGUMENT with a message that explains how to write the rule */
function readRule(message: api.AccessRuleMessage | null, isNew: boolean): AccessRule {
  const { pattern = '', regions = [], channels = [], permissions = [], roles = [] } = message ?? {}
  const unique = [...new Set(permissions)].map(readPermission)
  const rule = { pattern, regions, channels, permissions: unique, roles: [...new Set(roles)] }
  // Only a new rule is validated. The permissions to remove need not form a complete rule.
  const mistake = isNew ? mistakeIn(rule) : undefined
  if (mistake !== undefined) throw new CacheError('INVALID_ARGUMENT', mistake)
  return rule
}

function readPermission(name: string): Permission {
  const permission = PERMISSIONS.find((one) => one === name)
  if (permission !== undefined) return permission
  throw invalidArgument(`there is no permission ${JSON.stringify(name)}; there are ${PERMISSIONS.join(', ')}`)
}
