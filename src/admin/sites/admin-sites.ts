/** The sites of the regions of one cluster, as that cluster knows them. */

import { type SiteLink, siteLinks } from '../../observability/cluster/site-links.ts'
import type { ListSitesReply, SitesMessage } from '../../wire/admin-sites.ts'
import { type Listing, listing } from '../inspection.ts'
import type { AdminLink } from '../link.ts'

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

  /** One step of `addSite`, `removeSite` and `promoteSite`, which keep the sites consistent. Prefer those. */
  async change(region: string, expectedVersion: number, sites: SitesMessage): Promise<void> {
    await this.#link.nodes.any().changeSites({ region, expectedVersion, sites })
  }

  /** Replaces a region by an empty one with the same settings and this number. A step of `addSite`. */
  async renumber(region: string, regionId: number): Promise<void> {
    await this.#link.nodes.any().renumberRegion({ region, regionId })
  }
}
