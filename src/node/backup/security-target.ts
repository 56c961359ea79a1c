/** Gives the cluster the access rules and the revocations of a backup. */

import type { SavedSecurity, SecurityTarget } from '../../backup/restore-security.ts'
import { CacheError } from '../../kernel/errors.ts'
import { mistakeIn, mistakeInAll } from '../../security/access-rules.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import type { SecurityChange } from '../../topology/security-record.ts'
import type { NodeContext } from '../node-context.ts'

const ATTEMPTS_MAX = 5
/** Changes in one proposal. */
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

  obstacle(): string | undefined {
    const topology = this.#node.admin.topology()
    if (topology !== undefined && !isSupported(topology, 'security'))
      return 'the upgrade of this cluster is not finished'
    return this.#node.callers.areProven ? undefined : 'this cluster does not authenticate callers'
  }

  async secure(saved: SavedSecurity): Promise<void> {
    const mistake = mistakeInAll(saved.rules) ?? saved.rules.map(mistakeIn).find((one) => one !== undefined)
    if (mistake !== undefined)
      throw new CacheError('DATA_LOSS', `the access rules in the backup are damaged: ${mistake}`)
    let changes = this.#missing(saved)
    for (let attempt = 0; changes.length > 0 && attempt < ATTEMPTS_MAX; attempt++) {
      for (let at = 0; at < changes.length; at += CHANGES_MAX)
        await this.#node.admin.propose(changes.slice(at, at + CHANGES_MAX))
      changes = this.#missing(saved)
    }
    if (changes.length === 0) return
    throw new CacheError(
      'UNAVAILABLE',
      'the cluster did not accept the rules and revocations of the backup, so no entry was restored: see `ringcache auth revoked`, and restore again',
    )
  }

  #missing({ rules, revoked }: SavedSecurity): SecurityChange[] {
    const now = this.#node.admin.topology()?.security
    const nowMs = Math.floor(this.#node.ports.clock.wallMs())
    const ends = new Map(now?.revoked.map(({ id, untilMs }) => [id, untilMs]))
    const changes = revoked
      .filter(({ id, untilMs }) => ends.get(id) !== untilMs && (untilMs === 0 || untilMs > nowMs))
      .map((revocation): SecurityChange => ({ kind: 'CredentialRevoked', revocation, nowMs }))
    if (rules.length > 0 && (now?.rules.length ?? 0) === 0)
      changes.push({ kind: 'AccessRulesChanged', expected: [], rules })
    return changes
  }
}
