/**
 * Removes a site from regions, or promotes a site to be the source of their changes. Both operations need only the
 * sites that are reachable.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { isSender } from '../../topology/sites.ts'
import type { SitesMessage } from '../../wire/services/admin.ts'
import {
  absent,
  carryOut,
  checkSiteOptions,
  isSameList,
  newest,
  type RegionPlan,
  regionsOf,
  type Site,
  type SiteOptions,
  type SiteOutcome,
  SiteRegion,
  survey,
} from './site.ts'

export interface RemoveSiteOptions extends SiteOptions {
  /** Whether all sites keep their entries, even though they may have missed the last deletes from other sites. */
  readonly keep?: boolean | undefined
}

/**
 * Removes the site `name`, which need not be among `sites`. If the removal stops a site from receiving another site's
 * changes, the affected regions are cleared in the receiving site.
 * @param sites all reachable sites
 * @throws CacheError INVALID_ARGUMENT before any change if `name` is not a member, or is the source for several other
 * sites
 */
export async function removeSite(
  name: string,
  sites: readonly Site[],
  options: RemoveSiteOptions = {},
): Promise<SiteOutcome> {
  checkSiteOptions(options, ['keep'], 'removeSite')
  const regions = await regionsWith(name, sites, options)
  return carryOut(
    regions.map((given) => planRemoval(name, given, options.keep === true)),
    options,
  )
}

/**
 * Makes the site `name` the new source (the only site that sends changes) of every region that is replicated one way.
 * The promoted site keeps its entries. The other sites may hold changes that the promoted site never received, so they
 * discard their entries when they first hear from it.
 * @param sites all reachable sites, including the site to promote
 * @throws CacheError INVALID_ARGUMENT before any change if `name` is not a member, or if all sites already send changes
 */
export async function promoteSite(
  name: string,
  sites: readonly Site[],
  options: SiteOptions = {},
): Promise<SiteOutcome> {
  checkSiteOptions(options, [], 'promoteSite')
  const regions = await regionsWith(name, sites, options)
  const passive = regions.filter((given) => newest(given)?.sites.source !== '')
  if (passive.length === 0)
    throw invalidArgument(
      `all sites send already, so there is no source to replace. If a site is lost, remove it`,
    )
  return carryOut(
    passive.flatMap((given) => planPromotion(name, given) ?? []),
    options,
  )
}

/**
 * Finds the regions that have the site `name` as a member, according to any of `sites`. Returns one array per region,
 * which holds each site's view of that region.
 */
async function regionsWith(
  name: string,
  sites: readonly Site[],
  options: SiteOptions,
): Promise<SiteRegion[][]> {
  const surveyed = await survey(sites)
  const regions = regionsOf(surveyed, options.regions).map((region) =>
    surveyed.map((site) => new SiteRegion(site, region)),
  )
  const namesOf = (given: readonly SiteRegion[]): string[] =>
    given.flatMap((one) => one.sites.members.map((member) => member.name))
  const found = regions.filter((given) => namesOf(given).includes(name))
  if (found.length > 0) return found
  const known = [...new Set(regions.flatMap(namesOf))].join(', ')
  throw invalidArgument(
    `there is no site ${String(name)}; ${known ? `there are ${known}` : 'no region is linked'}`,
  )
}

function planRemoval(name: string, given: readonly SiteRegion[], keep: boolean): RegionPlan {
  const leaving = given.find(({ site }) => site.name === name)
  const rest = given.filter((one) => one !== leaving)
  const anchor = newest(rest) ?? (leaving as SiteRegion)
  const present = anchor.sites
  const members = present.members.filter((member) => member.name !== name)
  if (present.source === name && members.length > 1)
    throw invalidArgument(`${name} is the source of the region ${anchor.name}: promote another site first`)
  const source = present.source === name ? (members[0]?.name ?? '') : present.source
  const wanted = { ...present, source, members, version: present.version + 1 }
  const staying = membersAmong(rest, wanted)
  const losing = staying.filter(
    ({ sites }) => !keep && isSender(sites, name) && sites.members.some((member) => member.name === name),
  )
  // Unlink the leaving site only if its cluster id is in the site list. If the original cluster was lost, an unrelated
  // cluster may now answer at its address, and must not be changed.
  const left = leaving && (leaving.isIn(present) || leaving.isIn(leaving.sites)) ? [leaving] : []
  const cutOff = keep || present.source === name || members.length === 0 ? [] : left
  return {
    region: anchor.name,
    missing: absent(wanted, given),
    emptied: [
      ...losing.map((one) => one.emptying(`it may lack the last deletes of ${name}`)),
      ...cutOff.map((one) => one.emptying('it gets no more deletes')),
    ],
    async run() {
      for (const one of left) await one.unlink()
      // Clear the regions before updating the site lists. If the lists were updated first and the call were
      // interrupted, a rerun would consider the removal finished and skip the clearing.
      for (const one of [...cutOff, ...losing]) await one.clear()
      for (const one of staying) await one.write(wanted)
    },
  }
}

function planPromotion(name: string, given: readonly SiteRegion[]): RegionPlan | undefined {
  const { name: region, sites: present } = newest(given) as SiteRegion
  const reached = membersAmong(given, present)
  const promoted = reached.find(({ site }) => site.name === name)
  if (promoted === undefined)
    throw invalidArgument(`${name} must answer, and be a site of the region ${region}, to become its source`)
  // Give the promoted site a new member id. The new id tells the other sites that they now follow a different change
  // log.
  const id = present.version + 1
  const version = id + 1
  const members = present.members.map((one) => (one.name === name ? { ...one, id } : one))
  const wanted = present.source === name ? present : { ...present, source: name, members, version }
  const behind = reached.filter(({ sites }) => !isSameList(sites, wanted))
  if (behind.length === 0) return undefined
  const followers = behind.filter((one) => one !== promoted)
  return {
    region,
    missing: absent(wanted, given),
    emptied: followers.map((one) => one.emptying(`it may hold changes that ${name} never got`)),
    async run() {
      for (const one of [promoted, ...followers]) await one.write(wanted)
    },
  }
}

/**
 * Returns the given sites that are full members of `list`. This excludes a site whose addition was not finished, and a
 * different cluster that uses a member's name.
 */
function membersAmong(given: readonly SiteRegion[], list: SitesMessage): SiteRegion[] {
  return given.filter((one) => one.isIn(list) && one.isIn(one.sites))
}
