/** Shows and changes one cluster's view of the sites with which its regions are linked. */

import { invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { checkType, integerIn, isOptionsObject } from '../../kernel/option-checks.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { type SiteLink, siteEmptyings, siteLinks } from '../../observability/cluster/site-links.ts'
import type { ListSitesReply, SitesMessage } from '../../wire/services/admin.ts'
import type { SiteEmptying } from '../../wire/services/site-status.ts'
import { type Listing, listing } from '../inspection.ts'
import type { AdminLink } from '../link.ts'

const RETRY_MS = 100
const NEW_REGION_MS = 10_000

export class AdminSites {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  /** Returns the id of the cluster, and each region with its sites. */
  list(): Promise<ListSitesReply> {
    return this.#link.nodes.any().listSites({})
  }

  /** Returns the replication lag and counters for each region and each site that sends changes to this cluster. */
  async status(): Promise<Listing<SiteLink>> {
    const { answers, missing } = await this.#link.nodes.askAll('getMetrics', {})
    const links = siteLinks(answers)
    return listing(links, links.length, missing)
  }

  /**
   * Returns how many partitions the cluster has emptied automatically in regions that are linked to other sites. The
   * counts are grouped by region and cause, and cover the time since each node last started.
   */
  async emptied(): Promise<Listing<SiteEmptying>> {
    const { answers, missing } = await this.#link.nodes.askAll('getMetrics', {})
    const rows = siteEmptyings(answers)
    return listing(rows, rows.length, missing)
  }

  /**
   * Replaces a region's list of sites in this cluster only. This is a low-level step: prefer `addSite`, `removeSite`
   * and `promoteSite`, which keep all sites consistent.
   */
  async change(region: string, expectedVersion: number, sites: SitesMessage): Promise<void> {
    if (!isOptionsObject(sites ?? {})) throw invalidArgument('sites must be an object, as in sites.list()')
    await this.#link.nodes
      .any()
      .changeSites({ region, expectedVersion: idOf(expectedVersion, 'expectedVersion'), sites })
  }

  /**
   * Clears a region, and retries on UNKNOWN_REGION. The cache client may not know the region yet if the region was just
   * created or given a new id.
   */
  async clear(region: { clear(): Promise<unknown> }): Promise<void> {
    checkType(region?.clear, 'region.clear', 'function')
    for (let waitedMs = 0; ; waitedMs += RETRY_MS) {
      try {
        return void (await region.clear())
      } catch (error) {
        if (toCacheError(error).code !== 'UNKNOWN_REGION' || waitedMs >= NEW_REGION_MS) throw error
      }
      await sleep(this.#link.scheduler, RETRY_MS)
    }
  }

  /**
   * Replaces a region by an empty region with the same settings and the id `regionId`. This is a low-level step of
   * `addSite`.
   */
  async renumber(region: string, regionId: number): Promise<void> {
    await this.#link.nodes.any().renumberRegion({ region, regionId: idOf(regionId, 'regionId') })
  }
}

/** Accepts an integer or its text. Protobuf encoding would turn other values into 0. */
function idOf(value: number, name: string): number {
  return integerIn(typeof value === 'string' ? Number(value) : (value ?? 0), name, 0)
}
