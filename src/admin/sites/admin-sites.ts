/** The sites of the regions of one cluster, as that cluster knows them. */

import { toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/sleep.ts'
import { type SiteLink, siteEmptyings, siteLinks } from '../../observability/cluster/site-links.ts'
import type { ListSitesReply, SitesMessage } from '../../wire/admin.ts'
import type { SiteEmptying } from '../../wire/site-status.ts'
import { type Listing, listing } from '../inspection.ts'
import type { AdminLink } from '../link.ts'

const RETRY_MS = 100
const NEW_REGION_MS = 10_000

export class AdminSites {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  /** The id of the cluster, and each region with its sites. */
  list(): Promise<ListSitesReply> {
    return this.#link.nodes.any().listSites({})
  }

  /** Lag and counts for each region and each site that sends to this cluster. */
  async status(): Promise<Listing<SiteLink>> {
    const { answers, missing } = await this.#link.nodes.askAll('getMetrics', {})
    const links = siteLinks(answers)
    return listing(links, links.length, missing)
  }

  /** For each linked region and cause, how many partitions were emptied without a command since their nodes started. */
  async emptied(): Promise<Listing<SiteEmptying>> {
    const { answers, missing } = await this.#link.nodes.askAll('getMetrics', {})
    const rows = siteEmptyings(answers)
    return listing(rows, rows.length, missing)
  }

  /** One step of `addSite`, `removeSite` and `promoteSite`, which keep the sites consistent. Prefer those. */
  async change(region: string, expectedVersion: number, sites: SitesMessage): Promise<void> {
    await this.#link.nodes.any().changeSites({ region, expectedVersion, sites })
  }

  /** Clears a region that its client may not have heard of yet, because it is new or has a new number. */
  async clear(region: { clear(): Promise<unknown> }): Promise<void> {
    for (let waitedMs = 0; ; waitedMs += RETRY_MS) {
      try {
        return void (await region.clear())
      } catch (error) {
        if (toCacheError(error).code !== 'UNKNOWN_REGION' || waitedMs >= NEW_REGION_MS) throw error
      }
      await sleep(this.#link.scheduler, RETRY_MS)
    }
  }

  /** Replaces a region by an empty one with the same settings and this number. A step of `addSite`. */
  async renumber(region: string, regionId: number): Promise<void> {
    await this.#link.nodes.any().renumberRegion({ region, regionId })
  }
}
