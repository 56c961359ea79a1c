/** Restores the access rules and the revoked credentials of a backup into the cluster. */

import type { SavedSecurity, SecurityTarget } from '../../backup/restore-security.ts'
import { CacheError } from '../../kernel/errors.ts'
import { mistakeIn, mistakeInAll } from '../../security/access-rules.ts'
import type { SecurityChange } from '../../topology/security-record.ts'
import type { Topology } from '../../topology/topology.ts'
import { commitChanges } from '../admin/topology-changes.ts'
import type { NodeContext } from '../node-context.ts'

/** The maximum number of changes in one topology proposal. */
const CHANGES_MAX = 256

export class ClusterSecurity implements SecurityTarget {
  readonly #node: NodeContext

  constructor(node: NodeContext) {
    this.#node = node
  }

  security(): SavedSecurity & { readonly clusterId: string } {
    const { clusterId = '', security } = this.#node.admin.topology() ?? {}
    return { clusterId, rules: this.#node.dataPlane?.access.rules ?? [], revoked: security?.revoked ?? [] }
  }

  /** Why the security settings cannot be restored, or undefined if they can. */
  obstacle(): string | undefined {
    return this.#node.callers.requiresAuthentication
      ? undefined
      : 'this cluster does not authenticate callers'
  }

  /** Adds the missing revocations. The rules are restored only if the topology has no rules yet. */
  async secure({ rules, revoked }: SavedSecurity): Promise<void> {
    const mistake = mistakeInAll(rules) ?? rules.map(mistakeIn).find((one) => one !== undefined)
    if (mistake !== undefined)
      throw new CacheError('DATA_LOSS', `the access rules in the backup are damaged: ${mistake}`)
    const { admin } = this.#node
    for (let offset = 0; offset < revoked.length; offset += CHANGES_MAX)
      await commitChanges(admin, (topology) =>
        this.#missingRevocations(topology, revoked.slice(offset, offset + CHANGES_MAX)),
      )
    await commitChanges(admin, ({ security }) =>
      rules.length > 0 && (security?.rules.length ?? 0) === 0
        ? [{ kind: 'AccessRulesChanged', expected: [], rules }]
        : [],
    )
  }

  #missingRevocations({ security }: Topology, revoked: SavedSecurity['revoked']): SecurityChange[] {
    const nowMs = Math.floor(this.#node.ports.clock.wallMs())
    const expiryById = new Map(security?.revoked.map(({ id, untilMs }) => [id, untilMs]))
    return revoked
      .filter(({ id, untilMs }) => expiryById.get(id) !== untilMs && (untilMs === 0 || untilMs > nowMs))
      .map((revocation) => ({ kind: 'CredentialRevoked', revocation, nowMs }))
  }
}
