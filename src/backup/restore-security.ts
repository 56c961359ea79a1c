/**
 * Restores the access rules and revoked credentials of a backup. This happens before the entries are restored, so that
 * the entries are protected from the start.
 *
 * - A cluster without rules gets both the rules and the revocations.
 * - A different cluster with the same rules, such as a cluster recreated from cluster.yaml, gets the revocations.
 * - In all other cases, the differences are only reported, because the cluster's own settings may be newer.
 */

import type { AccessRule, Revocation, SecurityRecord } from '../topology/security-record.ts'

export type SavedSecurity = Pick<SecurityRecord, 'rules' | 'revoked'>

export interface SecurityTarget {
  /** Returns the cluster's current access rules and revocations. */
  security(): SavedSecurity & { readonly clusterId: string }
  /**
   * Returns the reason why access rules and revocations cannot be restored into this cluster, or undefined if they can
   * be.
   */
  obstacle(): string | undefined
  /** Adds the saved revocations, and applies the saved rules if the cluster has no rules. */
  secure(saved: SavedSecurity): Promise<void>
}

export interface SecurityReport {
  readonly applied: readonly string[]
  readonly differences: readonly string[]
}

/** The maximum number of differences of each kind that the report lists. */
const LISTED_MAX = 20

export async function restoreSecurity(
  backup: { readonly clusterId: string; readonly security?: SavedSecurity },
  target: SecurityTarget,
  { dryRun, nowMs }: { readonly dryRun: boolean; readonly nowMs: number },
): Promise<SecurityReport> {
  const saved = backup.security
  if (saved === undefined) return { applied: [], differences: [] }
  const before = target.security()
  const missing = ({ revoked }: SavedSecurity): Revocation[] =>
    saved.revoked.filter(
      (one) => endOf(one) > nowMs && !revoked.some((own) => own.id === one.id && endOf(own) >= endOf(one)),
    )
  const isAlike = lacking(saved.rules, before.rules).length + lacking(before.rules, saved.rules).length === 0
  const mayApply = before.rules.length === 0 || (isAlike && before.clusterId !== backup.clusterId)
  const wanted = { rules: before.rules.length === 0 ? saved.rules : [], revoked: missing(before) }
  const counts = [
    ...(wanted.rules.length === 0 ? [] : [`access rules: ${wanted.rules.length}`]),
    ...(wanted.revoked.length === 0 ? [] : [`revoked credentials: ${wanted.revoked.length}`]),
  ]
  if (mayApply && counts.length > 0) {
    const obstacle = target.obstacle()
    if (obstacle !== undefined)
      return { applied: [], differences: counts.map((count) => `not applied, because ${obstacle}: ${count}`) }
    if (!dryRun) await target.secure(wanted)
    return { applied: counts, differences: [] }
  }
  const differences = [
    listed(lacking(saved.rules, before.rules), 'only the backup has the rule'),
    listed(lacking(before.rules, saved.rules), 'only this cluster has the rule'),
    listed(
      wanted.revoked.map(({ id }) => JSON.stringify(id)),
      'only the backup revokes the credential',
    ),
  ]
  return { applied: [], differences: differences.flat() }
}

function endOf({ untilMs }: Revocation): number {
  return untilMs === 0 ? Number.POSITIVE_INFINITY : untilMs
}

/** Returns, as text, the rules that are in `rules` but not in `others`. */
function lacking(rules: readonly AccessRule[], others: readonly AccessRule[]): string[] {
  const known = new Set(others.map(ruleText))
  return rules.map(ruleText).filter((text) => !known.has(text))
}

/** Formats a rule as JSON with the same fields as in cluster.yaml. */
function ruleText({ pattern, regions, channels, permissions, roles }: AccessRule): string {
  const lists = Object.entries({ regions, channels, permissions, roles }).filter(
    ([, list]) => list.length > 0,
  )
  const sorted = Object.fromEntries(lists.map(([name, list]) => [name, list.toSorted()]))
  return JSON.stringify({ ...(pattern === '' ? {} : { pattern }), ...sorted })
}

function listed(all: readonly string[], start: string): string[] {
  const lines = all.slice(0, LISTED_MAX).map((one) => `${start} ${one}`)
  return all.length > LISTED_MAX ? [...lines, `… and ${all.length - LISTED_MAX} more`] : lines
}
