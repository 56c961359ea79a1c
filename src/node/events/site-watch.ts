/**
 * Turns the state of the replication from and to other sites (clusters) into metrics, events, and values for alerts.
 */

import type { FullDataPlane } from '../../features/features.ts'
import { durationText } from '../../kernel/text/figures.ts'
import { SITE_COUNTS, SITE_EMPTIED, SITE_LAG, type SiteLink } from '../../observability/cluster/site-links.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import {
  EMPTYING_CAUSES,
  LAGGING_MS,
  type SiteDelivery,
  type SiteEmptying,
} from '../../wire/services/site-status.ts'
import { type ReportPorts, reportEvent } from './report.ts'

/** Counts are taken over this many checks, which is a minute if `check` is called every two seconds. */
const WINDOW_CHECKS = 30

export interface NodeLinks {
  /** The replication from other sites into this cluster. */
  readonly links: readonly SiteLink[]
  /** How long the changes of this cluster have waited for other sites to take them. */
  readonly deliveries: readonly SiteDelivery[]
  /** How many partitions of each region were emptied, by cause. */
  readonly emptyings: readonly SiteEmptying[]
}

export function linksOf(plane: FullDataPlane | undefined): NodeLinks {
  const sites = plane?.features.links
  return {
    links: sites?.status() ?? [],
    deliveries: sites?.deliveries() ?? [],
    emptyings: sites?.emptyings() ?? [],
  }
}

export function addSiteMetrics(families: FamilyBuilder, { links, deliveries, emptyings }: NodeLinks): void {
  for (const { region, site, waitedMs } of deliveries)
    families.set('ringcache_site_delivery_wait_seconds', waitedMs / 1000, { region, to: site })
  for (const { region, cause, partitions } of emptyings)
    families.set(SITE_EMPTIED, partitions, { region, cause })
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
  #previousState: NodeLinks = linksOf(undefined)

  constructor(ports: ReportPorts) {
    this.#ports = ports
  }

  /** The incoming links, each with its current lag and its counts of the last minute. */
  get recent(): SiteLink[] {
    return this.#history.at(-1)?.map((link) => countsSince(link, findSameLink(this.#history[0], link))) ?? []
  }

  check(current: NodeLinks): void {
    const { links, deliveries, emptyings } = current
    for (const delivery of deliveries) this.#announceDelivery(delivery)
    for (const emptying of emptyings) this.#announceEmptying(emptying)
    this.#previousState = current
    const previousLinks = this.#history.at(-1)
    if (this.#history.push(links) > WINDOW_CHECKS + 1) this.#history.shift()
    for (const link of links) {
      const previous = findSameLink(previousLinks, link)
      this.#announceLink(countsSince(link, previous), (previous?.lagMs ?? 0) > LAGGING_MS)
    }
  }

  #announceDelivery({ region, site, waitedMs }: SiteDelivery): void {
    const previous = this.#previousState.deliveries.find((one) => one.region === region && one.site === site)
    const isLagging = waitedMs > LAGGING_MS
    if (isLagging === (previous?.waitedMs ?? 0) > LAGGING_MS) return
    const message = isLagging
      ? `the site ${site} has not taken the changes of the region ${region} for ${durationText(waitedMs)}`
      : `the site ${site} takes the changes of the region ${region} again`
    const event = { message, details: { region, site }, cause: `${region} to ${site}` }
    reportEvent(this.#ports, isLagging ? 'site.lagging' : 'site.recovered', event)
  }

  #announceEmptying({ region, cause, partitions: total }: SiteEmptying): void {
    const previous = this.#previousState.emptyings.find((one) => one.region === region && one.cause === cause)
    const partitions = total - (previous?.partitions ?? 0)
    if (partitions <= 0) return
    reportEvent(this.#ports, 'site.gap', {
      message: `the region ${region} was emptied in ${partitions} partitions, because ${EMPTYING_CAUSES[cause]}`,
      details: { region, cause, partitions },
      subject: `${region} ${cause}`,
    })
  }

  #announceLink({ region, site, lagMs, gaps, conflicts, dropped }: SiteLink, wasLagging: boolean): void {
    const ports = this.#ports
    const subject = `${region} ${site}`
    const eventWith = (text: string) => ({
      message: `the region ${region} ${text}`,
      details: { region, site },
    })
    if (lagMs > LAGGING_MS && !wasLagging)
      reportEvent(ports, 'site.lagging', {
        ...eventWith(`is ${durationText(lagMs)} behind ${site}`),
        cause: subject,
      })
    if (lagMs <= LAGGING_MS && wasLagging)
      reportEvent(ports, 'site.recovered', { ...eventWith(`has caught up with ${site}`), cause: subject })
    if (gaps > 0) reportEvent(ports, 'site.gap', { ...eventWith(`has missed changes of ${site}`), subject })
    // Conflicts and dropped values may occur all day, so they raise events but are not logged.
    if (conflicts > 0)
      ports.observer.raise('site.conflict', {
        ...eventWith(`has keys that ${site} set at the same time`),
        subject,
      })
    if (dropped > 0)
      ports.observer.raise('site.dropped', {
        ...eventWith(`got deletes instead of some values of ${site}`),
        subject,
      })
  }
}

function findSameLink(
  links: readonly SiteLink[] | undefined,
  { region, site }: SiteLink,
): SiteLink | undefined {
  return links?.find((one) => one.region === region && one.site === site)
}

/**
 * Returns the link with the growth of each count since `previous`. Counts restart when a site is added again, so
 * negative growth becomes 0.
 */
function countsSince(current: SiteLink, previous: SiteLink | undefined): SiteLink {
  const link = { ...current }
  for (const [count] of SITE_COUNTS) link[count] = Math.max(0, current[count] - (previous?.[count] ?? 0))
  return link
}
