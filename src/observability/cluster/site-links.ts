/** Aggregates the metrics about replication from other sites over all nodes of a cluster. */

import type { EmptyingCause, SiteEmptying, SiteLinkStatus } from '../../wire/services/site-status.ts'
import type { MetricFamily } from '../metric-families.ts'
import type { MetricName } from '../metrics.ts'

export type SiteLink = Omit<SiteLinkStatus, 'silentMs'>
type Family = Pick<MetricFamily, 'name' | 'samples'>
type Count = 'imported' | 'gaps' | 'conflicts' | 'dropped'

export const SITE_LAG: MetricName = 'ringcache_site_lag_seconds'
export const SITE_EMPTIED: MetricName = 'ringcache_site_emptied_partitions_total'
export const SITE_COUNTS: readonly (readonly [Count, MetricName])[] = [
  ['imported', 'ringcache_site_changes_total'],
  ['gaps', 'ringcache_site_gaps_total'],
  ['conflicts', 'ringcache_site_conflicts_total'],
  ['dropped', 'ringcache_site_dropped_values_total'],
]

/**
 * Returns one row per region and sending site, with the highest lag of any node and the counts summed over all nodes.
 */
export function siteLinks(nodes: readonly { readonly families: readonly Family[] }[]): SiteLink[] {
  const links = new Map<string, { -readonly [Name in keyof SiteLink]: SiteLink[Name] }>()
  for (const { name, samples } of nodes.flatMap(({ families }) => families)) {
    const [count] = SITE_COUNTS.find(([, metric]) => metric === name) ?? []
    if (count === undefined && name !== SITE_LAG) continue
    for (const { labels, value } of samples) {
      const { region = '', from: site = '' } = labels
      const key = `${region} ${site}`
      const link = links.get(key) ?? {
        region,
        site,
        lagMs: 0,
        imported: 0,
        gaps: 0,
        conflicts: 0,
        dropped: 0,
      }
      links.set(key, link)
      if (count === undefined) link.lagMs = Math.max(link.lagMs, Math.round(1000 * value))
      else link[count] += value
    }
  }
  return [...links.values()]
}

/**
 * Counts the partitions that cross-site replication has had to clear, summed over all nodes. Returns one row for each
 * combination of region and cause.
 */
export function siteEmptyings(nodes: readonly { readonly families: readonly Family[] }[]): SiteEmptying[] {
  const rows = new Map<string, SiteEmptying>()
  for (const { name, samples } of nodes.flatMap(({ families }) => families)) {
    if (name !== SITE_EMPTIED) continue
    for (const { labels, value } of samples) {
      const { region = '', cause = '' } = labels
      const key = `${region} ${cause}`
      const partitions = value + (rows.get(key)?.partitions ?? 0)
      rows.set(key, { region, cause: cause as EmptyingCause, partitions })
    }
  }
  return [...rows.values()]
}
