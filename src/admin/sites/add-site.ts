/**
 * Adds a site (another cluster) to the sites that replicate a region. Each site stores its own copy of the region's
 * site list, and the site with the newest copy is called the anchor. A site whose copy differs from the anchor's has
 * missed a change, and must join again along with the new site. A joining site loses its entries in the region and gets
 * a new member id.
 *
 * The steps for each region are:
 * 1. Unlink the joining sites.
 * 2. Give the region the same id in all sites.
 * 3. Write the new list to the sites that need not join.
 * 4. Write the list to each joining site, and clear the region there.
 *
 * The anchor never loses its list, so a second run after a failure still finds all members.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { oneOf } from '../../kernel/option-checks.ts'
import {
  GAP_POLICIES,
  type GapPolicy,
  isJoining,
  isSender,
  problemOfSites,
  SITE_MODES,
  type SiteMode,
} from '../../topology/sites.ts'
import type { SitesMessage } from '../../wire/services/admin.ts'
import { fitsNumber, planCreation, renumber } from './matching-regions.ts'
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

/** The options of `addSite`. An omitted setting keeps the value that the existing sites use. */
export interface AddSiteOptions extends SiteOptions {
  /**
   * Selects what is sent to the other sites. `copy` (the default) sends the written values, and `invalidate` sends a
   * delete for each written key.
   */
  readonly mode?: SiteMode | undefined
  /** The name of the only site that sends changes. By default, or with `''`, all sites send changes. */
  readonly source?: string | undefined
  /** Selects what a site does with a partition for which it has missed changes. The default is `clear`. */
  readonly onGap?: GapPolicy | undefined
  /**
   * Whether the other sites keep their entries when the new site replaces an earlier site of the same name. By default,
   * their entries are cleared, because these sites may have missed the earlier site's last deletes.
   */
  readonly keep?: boolean | undefined
}

/**
 * Links the regions of `newcomer` with the same regions in `others`, which must include all current sites of these
 * regions. Missing regions are created, and the newcomer's regions are emptied. After a failure, call the function
 * again: completed steps are kept.
 * @throws CacheError INVALID_ARGUMENT before any change if the regions cannot be linked
 */
export async function addSite(
  newcomer: Site,
  others: readonly Site[],
  options: AddSiteOptions = {},
): Promise<SiteOutcome> {
  checkSiteOptions(options, ['mode', 'source', 'onGap', 'keep'], 'addSite')
  if (options.mode !== undefined) oneOf(options.mode, 'mode', SITE_MODES)
  if (options.onGap !== undefined) oneOf(options.onGap, 'onGap', GAP_POLICIES)
  if (!Array.isArray(others) || others.length === 0) throw invalidArgument('give at least one other site')
  const sites = await survey([...others, newcomer])
  const names = regionsOf(sites.slice(0, -1), options.regions)
  if (names.length === 0) throw invalidArgument('no region has `sites` yet: name the regions to link')
  const plans: AddPlan[] = []
  for (const name of names) {
    const plan = await planRegion(
      sites.map((site) => new SiteRegion(site, name)),
      options,
    )
    if (plan !== undefined) plans.push(plan)
  }
  // Process the regions in order of their ids, because a cluster assigns region ids only in increasing order.
  return carryOut(
    plans.sort((a, b) => a.order - b.order),
    options,
  )
}

interface AddPlan extends RegionPlan {
  readonly order: number
}

/** @param given each site's view of the region, with the site that is being added last */
async function planRegion(
  given: readonly SiteRegion[],
  options: AddSiteOptions,
): Promise<AddPlan | undefined> {
  const newcomer = given.at(-1) as SiteRegion
  const { name: region } = newcomer
  const others = given.slice(0, -1)
  const anchor = newest(others) ?? (others.find(({ found }) => found !== undefined) as SiteRegion)
  const present = anchor.sites
  const isListed = (one: SiteRegion): boolean => present.members.some(({ name }) => name === one.site.name)
  const all = given.filter((one) => one === anchor || one === newcomer || isListed(one))
  checkMembers(anchor, newcomer, all)

  const without = (sites: SitesMessage): SitesMessage => ({
    ...sites,
    onGap: '',
    members: sites.members
      .filter(({ name }) => name !== newcomer.site.name)
      .map((m) => ({ ...m, address: '' })),
  })
  const idIn = ({ members }: SitesMessage) => members.find(({ name }) => name === newcomer.site.name)?.id
  const agrees = (one: SiteRegion): boolean =>
    one.isIn(present) &&
    one.found?.regionId === anchor.found?.regionId &&
    isSameList(without(one.sites), without(present)) &&
    (one !== newcomer || idIn(one.sites) === idIn(present))
  const behind = all.filter((one) => one !== anchor && !agrees(one))
  const regionId = anchor.found?.regionId ?? 0
  const keepsNumber = behind.every((one) => fitsNumber(one, regionId))
  const joining = keepsNumber ? behind : all.filter((one) => one !== anchor)
  const staying = all.filter((one) => !joining.includes(one))
  const wanted = wantedList(anchor, all, joining, options)
  const unfinished = staying.filter(({ sites }) => isJoining(sites))
  if (joining.length + unfinished.length === 0 && all.every(({ sites }) => isSameList(sites, wanted))) {
    // The site list is unchanged, but write it again. An earlier, interrupted call may not have delivered the list to
    // every primary, and the write waits until they all have it.
    if (options.dryRun !== true) for (const one of all) await one.write(wanted)
    return undefined
  }

  const create = await planCreation(anchor, joining, keepsNumber)
  const source = joining.find(({ site }) => site.name === wanted.source)
  const replaced = options.keep === true ? undefined : behind.find((one) => hasSent(one, present))
  const reason = !keepsNumber
    ? 'the region needs a number that is free in all sites'
    : source !== undefined
      ? `its source ${source.site.name} starts empty`
      : replaced && `it may lack the last deletes of ${replaced.site.name}`
  return {
    region,
    order: keepsNumber ? regionId : Number.MAX_SAFE_INTEGER,
    missing: [],
    emptied: [
      ...(reason === undefined ? [] : staying.map((one) => one.emptying(reason))),
      ...[...unfinished, ...joining]
        .filter(({ found }) => found !== undefined)
        .map((one) => one.emptying('it joins')),
    ],
    async run() {
      for (const one of joining) await one.unlink()
      await create()
      await (keepsNumber ? renumber(joining, regionId) : renumber(all))
      if (reason !== undefined && keepsNumber) for (const one of staying) await one.clear()
      for (const one of staying) await (unfinished.includes(one) ? one.join(wanted) : one.write(wanted))
      for (const one of joining) await one.join(wanted)
    },
  }
}

/**
 * Returns whether this site, or an earlier site of the same name in `list`, may have sent changes to the other sites. A
 * site that never finished joining has not sent any.
 */
function hasSent(one: SiteRegion, list: SitesMessage): boolean {
  const member = list.members.find(({ name }) => name === one.site.name)
  if (member === undefined || !isSender(list, member.name)) return false
  return !one.isIn(list) || one.sites.version >= member.id
}

function checkMembers(anchor: SiteRegion, newcomer: SiteRegion, all: readonly SiteRegion[]): void {
  const { name: region, sites } = anchor
  const [missing] = absent(sites, all)
  if (missing !== undefined)
    throw invalidArgument(
      `the region ${region} also has the site ${missing}, which must take part. If it is lost, remove it first`,
    )
  const { name } = newcomer.site
  const [foreign] = absent(newcomer.sites, all).filter((other) => other !== newcomer.sites.site)
  if (foreign !== undefined)
    throw invalidArgument(
      `${name} shares the region ${region} with ${foreign}, which is not a site of ${anchor.site.name}: first run \`ringcache site remove ${newcomer.sites.site}\` in ${name}`,
    )
}

function wantedList(
  anchor: SiteRegion,
  all: readonly SiteRegion[],
  joining: readonly SiteRegion[],
  options: AddSiteOptions,
): SitesMessage {
  const { name: region, sites: present } = anchor
  const { mode = present.mode, source = present.source, onGap = present.onGap } = options
  const isInUse = all.length > 2 || joining.length === 0
  if (isInUse && (mode !== present.mode || source !== present.source))
    throw invalidArgument(
      `the region ${region} is linked with another mode or source. \`ringcache site promote\` moves the source. For other changes, remove the other sites and add them again`,
    )
  // Skip one version number of the site list, because unlinking the joining sites uses up that number.
  const lastVersion = Math.max(...all.map(({ sites }) => sites.version)) + 1
  // Joining sites get new member ids. If `anchor` is the only site that is already a member, it gets a new id too. The
  // new id keeps it from sending changes that it made before the sites were linked.
  const renewed = joining.length === all.length - 1 ? [anchor, ...joining] : joining
  // Give the site list a version above all member ids. A version that equals a member id has a special meaning: it
  // marks an unfinished join (see `isJoining`).
  const version = lastVersion + renewed.length + 1
  const order = (one: SiteRegion): number => {
    const at = present.members.findIndex(({ name }) => name === one.site.name)
    return at < 0 ? all.length : at
  }
  const members = [...all]
    .sort((a, b) => order(a) - order(b))
    .map((one) => {
      const { name, cluster, address } = one.site
      const known = present.members.find((member) => member.name === name)
      const id =
        known === undefined || renewed.includes(one) ? lastVersion + 1 + renewed.indexOf(one) : known.id
      return { name, clusterId: cluster.clusterId, id, address: address ?? known?.address ?? '' }
    })
  const wanted = { mode, source, onGap, site: anchor.site.name, members, version }
  if (source !== '' && !members.some(({ name }) => name === source))
    throw invalidArgument(
      `the source of the region ${region} is ${source}, which is not among its sites: add that site first, or name another source`,
    )
  const problem = problemOfSites(wanted)
  if (problem !== undefined) throw invalidArgument(problem)
  return wanted
}
