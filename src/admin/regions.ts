/** Lists, creates, alters and drops the regions of a running cluster. */

import { checkType } from '../kernel/option-checks.ts'
import { regionAdvice } from '../observability/cluster/region-advice.ts'
import { regionContents } from '../observability/cluster/region-contents.ts'
import { mistakesIn, refuseMistakes, settingsFrom } from '../topology/region-checks.ts'
import {
  CHANGEABLE_SETTINGS,
  type NewRegion,
  REGION_SETTINGS,
  type RegionChanges,
  type RegionSettings,
  SETTINGS,
} from '../topology/region-settings.ts'
import type { RegionMessage } from '../wire/services/admin.ts'
import type { RegionAdvice } from '../wire/services/admin-curves.ts'
import { checkOptions, checkTexts } from './arguments.ts'
import { type Listing, listing } from './inspection.ts'
import type { AdminLink } from './link.ts'

/**
 * A region's settings and usage. `entries` and `bytes` are null if a primary did not answer, because incomplete totals
 * would be misleading.
 */
export interface RegionUsage extends RegionMessage {
  readonly entries: number | null
  readonly bytes: number | null
}

const CREATE_OPTIONS = [...REGION_SETTINGS.map((name) => SETTINGS[name].option), 'group']
const ALTER_OPTIONS = CHANGEABLE_SETTINGS.map((name) => SETTINGS[name].option)

/**
 * The limit on the hit-ratio curves (one per region) to request from a node. The limit is high enough to include every
 * region that a node samples.
 */
const CURVES_MAX = 1000

export class AdminRegions {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  /** Returns the regions with their settings, entry counts and sizes. */
  async list(): Promise<Listing<RegionUsage>> {
    const { nodes } = this.#link
    const counting = (await nodes.list()).filter(({ primaries }) => primaries > 0).map(({ nodeId }) => nodeId)
    const { regions } = await nodes.any().listRegions({})
    const { answers, missing } = await nodes.gather('getMetrics', ({ nodeId }) =>
      counting.includes(nodeId) ? {} : undefined,
    )
    const contents = regionContents(answers)
    const usage = regions.map((region) => {
      const { entries = 0, bytes = 0 } = contents.get(region.name) ?? {}
      return { ...region, ...(missing.length === 0 ? { entries, bytes } : { entries: null, bytes: null }) }
    })
    return listing(usage, usage.length, missing)
  }

  /**
   * Estimates the benefit of more memory: each region's hit ratio at half, twice and four times its size.
   * @param name the region to examine. By default, all regions are examined.
   * @throws CacheError UNKNOWN_REGION
   */
  async advise(name = ''): Promise<Listing<RegionAdvice>> {
    checkType(name, 'the name of a region', 'string')
    const { nodes } = this.#link
    const { answers, missing } = await nodes.askAll('listHitCurves', { region: name, limit: CURVES_MAX })
    const { regions } = await nodes.any().listRegions({})
    const wanted = regions.filter((region) => name === '' || region.name === name)
    return listing(regionAdvice(wanted, answers), wanted.length, missing)
  }

  /** Returns the settings of a region, or undefined if no region has that name. */
  async get(name: string): Promise<RegionMessage | undefined> {
    checkType(name ?? '', 'the name of a region', 'string')
    return (await this.#link.nodes.any().listRegions({})).regions.find((region) => region.name === name)
  }

  async create(name: string, options: NewRegion = {}): Promise<RegionMessage> {
    checkOptions(options, CREATE_OPTIONS, 'regions.create')
    const { group = '' } = options
    checkTexts({ name })
    const settings = settingsFrom(options, name)
    await this.#checkSettings(name, settings, group || 'default', settings.write)
    const { region } = await this.#link.nodes.any().createRegion({ name, group, settings })
    return region
  }

  /** Changes the settings of a region. Omitted settings keep their values. */
  async alter(name: string, changes: RegionChanges): Promise<RegionMessage> {
    checkOptions(changes ?? {}, ALTER_OPTIONS, 'regions.alter')
    checkTexts({ name })
    const settings = settingsFrom(changes ?? {}, name)
    const current = await this.get(name)
    if (current !== undefined) await this.#checkSettings(name, settings, current.group, current.write)
    const { region } = await this.#link.nodes.any().alterRegion({ name, settings })
    return region
  }

  /**
   * Deletes the region and its entries. A database-backed region (one with the `write` setting) needs `force`, because
   * some writes may not have reached the database yet.
   */
  async drop(name: string, options: { readonly force?: boolean } = {}): Promise<void> {
    checkOptions(options, ['force'], 'regions.drop')
    const { force = false } = options
    await this.#link.nodes.any().dropRegion({ name, force })
  }

  /** Refuses invalid settings. A node accepts some of them, because backups and exports may contain them. */
  async #checkSettings(
    name: string,
    given: Partial<RegionSettings>,
    group: string,
    write: unknown,
  ): Promise<void> {
    const groups = (given.minInSync ?? 1) > 1 ? (await this.#link.nodes.any().listGroups({})).groups : []
    const factor = groups.find((one) => one.name === group)?.factor ?? Number.POSITIVE_INFINITY
    refuseMistakes(mistakesIn(given, write, factor), name)
  }
}
