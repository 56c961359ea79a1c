/** Turns what arrives from other sites into metrics, events, and the figures of alerts. */

import { durationText } from '../../kernel/figures.ts'
import { SITE_COUNTS, SITE_LAG, type SiteLink } from '../../observability/cluster/site-links.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { LAGGING_MS } from '../../wire/site-status.ts'
import { type ReportPorts, report } from './report.ts'

/** Counts cover a minute, if `check` is called every two seconds. */
const WINDOW_CHECKS = 30

export function linksOf(plane: DataPlane | undefined): readonly SiteLink[] {
  return plane?.replicator.sites.status() ?? []
}

export function addSiteMetrics(families: FamilyBuilder, links: readonly SiteLink[]): void {
  for (const link of links) {
    const labels = { region: link.region, from: link.site }
    families.set(SITE_LAG, Math.round(link.lagMs) / 1000, labels)
    for (const [count, metric] of SITE_COUNTS) families.set(metric, link[count], labels)
  }
}

export class SiteWatch {
  readonly #ports: ReportPorts
  /** The links at the last checks, the oldest first. */
  readonly #history: (readonly SiteLink[])[] = [[]]

  constructor(ports: ReportPorts) {
    this.#ports = ports
  }

  /** The present lags, with the counts of the last minute. */
  get recent(): SiteLink[] {
    return this.#history.at(-1)?.map((link) => since(link, find(this.#history[0], link))) ?? []
  }

  check(links: readonly SiteLink[]): void {
    const before = this.#history.at(-1)
    if (this.#history.push(links) > WINDOW_CHECKS + 1) this.#history.shift()
    for (const link of links) {
      const was = find(before, link)
      this.#announce(since(link, was), (was?.lagMs ?? 0) > LAGGING_MS)
    }
  }

  #announce({ region, site, lagMs, gaps, conflicts, dropped }: SiteLink, wasLagging: boolean): void {
    const ports = this.#ports
    const subject = `${region} ${site}`
    const about = (text: string) => ({ message: `the region ${region} ${text}`, details: { region, site } })
    if (lagMs > LAGGING_MS && !wasLagging)
      report(ports, 'site.lagging', { ...about(`is ${durationText(lagMs)} behind ${site}`), cause: subject })
    if (lagMs <= LAGGING_MS && wasLagging)
      report(ports, 'site.recovered', { ...about(`has caught up with ${site}`), cause: subject })
    if (gaps > 0) report(ports, 'site.gap', { ...about(`has missed changes of ${site}`), subject })
    // These may go on all day, so they stay out of the log.
    if (conflicts > 0)
      ports.observer.raise('site.conflict', {
        ...about(`has keys that ${site} set at the same time`),
        subject,
      })
    if (dropped > 0)
      ports.observer.raise('site.dropped', {
        ...about(`got deletes instead of some values of ${site}`),
        subject,
      })
  }
}

function find(links: readonly SiteLink[] | undefined, { region, site }: SiteLink): SiteLink | undefined {
  return links?.find((one) => one.region === region && one.site === site)
}

/** Counts start again when a site is added again. */
function since(now: SiteLink, was: SiteLink | undefined): SiteLink {
  const link = { ...now }
  for (const [count] of SITE_COUNTS) link[count] = Math.max(0, now[count] - (was?.[count] ?? 0))
  return link
}
