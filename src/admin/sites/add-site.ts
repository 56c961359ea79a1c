/**
 * Adds a site to regions. The member with the latest list is the anchor. A site joins if it is the new one, or if its list
 * differs from the anchor's because it missed a change. A site that joins is emptied and gets a new id.
 *
 * The steps for a region: unlink those that join, settle the region's number, tell those that stay, then tell and empty
 * each that joins. The anchor never loses its list, so a second run finds all members.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { oneOf, refuseUnknown } from '../../kernel/option-checks.ts'
import {
  GAP_POLICIES,
  type GapPolicy,
  isJoining,
  isSender,
  problemOfSites,
  SITE_MODES,
  type SiteMode,
} from '../../topology/sites.ts'
import type { SitesMessage } from '../../wire/admin.ts'
import { fitsNumber, planCreation, renumber } from './matching-regions.ts'
import {
  absent,
  carryOut,
  isSameList,
  newest,
  type RegionPlan,
  regionsOf,
  SITE_OPTIONS,
  type Site,
  type SiteOptions,
  type SiteOutcome,
  SiteRegion,
  survey,
} from './site.ts'

/** A setting that is left out stays as the present sites have it. */
export interface AddSiteOptions extends SiteOptions {
  /** `copy` (default) sends values. `invalidate` sends sets as deletes. */
  readonly mode?: SiteMode | undefined
  /** The only site that sends. Default, or `''`: all do. */
  readonly source?: string | undefined
  /** What a site does with a partition of which it has missed changes. Default `clear`. */
  readonly onGap?: GapPolicy | undefined
  /** If the site replaces an earlier one of its name, the others keep their entries, although they may lack its last deletes. */
  readonly keep?: boolean | undefined
}

/**
 * Links the regions of `newcomer` with those of `others`, which must be all their present sites. It creates missing regions,
 * and empties those of the newcomer. Call it again after a failure: what is done already stays as it is.
 * @throws CacheError INVALID_ARGUMENT before any change if the regions cannot be linked
 */
export async function addSite(
  newcomer: Site,
  others: readonly Site[],
  options: AddSiteOptions = {},
): Promise<SiteOutcome> {
  refuseUnknown(options, [...SITE_OPTIONS, 'mode', 'source', 'onGap', 'keep'], 'addSite')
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
  // A cluster gives out region numbers in rising order only.
  return carryOut(
    plans.sort((a, b) => a.order - b.order),
    options,
  )
}

interface AddPlan extends RegionPlan {
  readonly order: number
}

/** @param given the newcomer is last */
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
    // This changes nothing, but waits for the primaries that an interrupted run has not reached.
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

/** Whether the list has a member of this name that may have sent changes. One whose addition was interrupted has not. */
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
  // One version is left free for unlinking.
  const lastVersion = Math.max(...all.map(({ sites }) => sites.version)) + 1
  // An anchor that no site follows starts afresh, too, so that it sends nothing from before.
  const renewed = joining.length === all.length - 1 ? [anchor, ...joining] : joining
  // Above all ids: see `isJoining`.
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
