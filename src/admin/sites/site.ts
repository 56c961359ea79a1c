/**
 * Shared code for the procedures that change several sites. No transaction spans clusters, so each procedure reads all
 * sites, makes a plan, asks for confirmation, and then changes one site after the other. The step that marks the work
 * as finished comes last, so an interrupted procedure can be run again. A site refuses a change if its list of sites
 * has been modified since it was read.
 *
 * Each site keeps its own list of sites. With one shared list, or agreement across sites, the removal of a lost site
 * would depend on that site or on a third one. The lists can therefore differ. A site takes changes only from the
 * members that it lists, by cluster id and member id, so a difference stops a link and shows as lag, but cannot mix
 * data.
 *
 * The list has addresses, so that commands and synchronizers need no second list. It has no credentials, because every
 * client receives it with the topology.
 */

import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { checkFlag, checkType, isOptionsObject, refuseUnknown } from '../../kernel/option-checks.ts'
import { isJoining, NO_SITES } from '../../topology/sites.ts'
import type { ListSitesReply, SiteRegionMessage, SitesMessage } from '../../wire/services/admin.ts'
import type { Admin } from '../admin.ts'
import { checkList } from '../link.ts'

/** A named cluster, with an admin client and a cache client that are connected to it. */
export interface Site {
  readonly name: string
  readonly admin: Admin
  /** The cache client that is used to empty regions. The client must not have a key prefix. */
  readonly cache: { region(name: string): { clear(): Promise<unknown> } }
  /**
   * The addresses at which the other sites reach this site, as `host:port,host:port`. `addSite` records the addresses.
   * If they are omitted, the recorded addresses are kept.
   */
  readonly address?: string | undefined
}

export interface Emptying {
  readonly region: string
  readonly site: string
  readonly reason: string
}

export interface SiteOutcome {
  /** The regions whose list of sites changes. An empty array means that there is nothing to do. */
  readonly regions: readonly string[]
  /** The regions and sites in which entries are deleted. */
  readonly emptied: readonly Emptying[]
  /**
   * The member sites that were not passed to the procedure, and so keep their old list of sites. Run the procedure
   * again once they are reachable.
   */
  readonly missing: readonly string[]
}

export interface SiteOptions {
  /** The regions to change. The default is every region that has the `sites` setting. */
  readonly regions?: readonly string[] | undefined
  /** Called before the first change. If the returned promise rejects, nothing is changed. */
  readonly confirm?: ((outcome: SiteOutcome) => Promise<void>) | undefined
  /** If true, the procedure only returns what would happen, and changes nothing. */
  readonly dryRun?: boolean | undefined
}

/** Checks the options of a procedure. */
export function checkSiteOptions(options: unknown, others: readonly string[], what: string): void {
  refuseUnknown(options, ['regions', 'confirm', 'dryRun', ...others], what)
  if (!isOptionsObject(options)) throw invalidArgument(`the options of ${what} must be an object`)
  const { dryRun, keep, confirm } = options
  checkFlag(dryRun, 'dryRun')
  checkFlag(keep, 'keep')
  if (confirm !== undefined && confirm !== null) checkType(confirm, 'confirm', 'function')
}

/** The planned changes to one region. */
export interface RegionPlan {
  readonly region: string
  readonly emptied: readonly Emptying[]
  readonly missing: readonly string[]
  run(): Promise<void>
}

export interface SurveyedSite extends Site {
  readonly cluster: ListSitesReply
}

/** One region in one site. */
export class SiteRegion {
  readonly site: SurveyedSite
  readonly name: string
  /** The region as the site has reported it, or undefined if the site has no such region. */
  readonly found: SiteRegionMessage | undefined
  #sites: SitesMessage

  constructor(site: SurveyedSite, name: string) {
    this.site = site
    this.name = name
    this.found = site.cluster.regions.find((region) => region.name === name)
    this.#sites = this.found?.sites ?? NO_SITES
  }

  get sites(): SitesMessage {
    return this.#sites
  }

  /**
   * Returns whether the list of sites contains this exact cluster, as opposed to an earlier cluster with the same name.
   */
  isIn({ members }: SitesMessage): boolean {
    const { name, cluster } = this.site
    return members.some((member) => member.name === name && member.clusterId === cluster.clusterId)
  }

  /**
   * Stores the region's site list in this cluster. Even an unchanged list is sent, because an earlier, interrupted call
   * may not have delivered the list to every primary.
   */
  async write(wanted: SitesMessage): Promise<void> {
    const { version } = this.#sites
    const site = wanted.members.length === 0 ? '' : this.site.name
    const isHere = site === this.#sites.site && isSameList(wanted, this.#sites) && !isJoining(this.#sites)
    if (isHere && version === 0) return
    await this.#store(
      isHere ? this.#sites : { ...wanted, site, version: Math.max(wanted.version, version + 1) },
    )
  }

  async #store(sites: SitesMessage): Promise<void> {
    const { version } = this.#sites
    await inSite(this.site, () => this.site.admin.sites.change(this.name, version, sites))
    this.#sites = sites
  }

  /**
   * Adds this site to the region's sites, and clears the region here. The region must be cleared after replication has
   * been switched on, because values written before that point would never reach the other sites.
   */
  async join(wanted: SitesMessage): Promise<void> {
    if (isJoining(this.#sites)) await this.#store(this.#sites)
    else {
      // Also clear before linking, so that no old entry is copied to the other sites during the join.
      await this.clear()
      const version = Math.max(...wanted.members.map(({ id }) => id))
      await this.#store({ ...wanted, site: this.site.name, version })
    }
    await this.clear()
    await this.write(wanted)
  }

  /** Unlinks the region, so that this site neither sends nor receives its changes. */
  async unlink(): Promise<void> {
    await this.write({ ...this.#sites, members: [] })
  }

  async clear(): Promise<void> {
    await inSite(this.site, () => this.site.admin.sites.clear(this.site.cache.region(this.name)))
  }

  emptying(reason: string): Emptying {
    return { region: this.name, site: this.site.name, reason }
  }
}

/** Returns whether two lists of sites have the same members and settings. */
export function isSameList(a: SitesMessage, b: SitesMessage): boolean {
  const textOf = ({ mode, source, onGap, members }: SitesMessage): string =>
    JSON.stringify([mode, source, onGap, members.map((m) => [m.name, m.clusterId, m.id, m.address])])
  return textOf(a) === textOf(b)
}

/** Returns the member whose list of sites has the highest version. In a tie, the first such member wins. */
export function newest(regions: readonly SiteRegion[]): SiteRegion | undefined {
  const members = regions.filter((region) => region.isIn(region.sites))
  return members.sort((a, b) => b.sites.version - a.sites.version)[0]
}

/** Returns the names of the list's members that are not in `given`. */
export function absent({ members }: SitesMessage, given: readonly SiteRegion[]): string[] {
  return members.map(({ name }) => name).filter((name) => !given.some(({ site }) => site.name === name))
}

export async function survey(sites: readonly Site[]): Promise<SurveyedSite[]> {
  if (
    !Array.isArray(sites) ||
    sites.length === 0 ||
    sites.some((site) => !site?.admin?.sites || !site.cache?.region)
  )
    throw invalidArgument('give each site as { name, admin, cache }, and await both clients')
  for (const site of sites as readonly Site[]) {
    refuseUnknown(site, ['name', 'admin', 'cache', 'address'], 'a site')
    checkType(site.name, 'the name of a site', 'string')
    for (const address of [site.address ?? ''].flat()) checkType(address, 'address', 'string')
  }
  const all = await Promise.all(
    sites.map(async (site: Site) => ({
      ...site,
      cluster: await inSite(site, () => site.admin.sites.list()),
    })),
  )
  for (const [i, site] of all.entries()) {
    const before = all.slice(0, i)
    if (before.some(({ name }) => name === site.name))
      throw invalidArgument(`two sites have the name ${site.name}`)
    const same = before.find(({ cluster }) => cluster.clusterId === site.cluster.clusterId)
    if (same !== undefined)
      throw invalidArgument(`${same.name} and ${site.name} are the same cluster: check their addresses`)
  }
  return all
}

/**
 * Returns the region names in `asked`, or by default the names of all regions that have the `sites` setting in any
 * given site.
 */
export function regionsOf(sites: readonly SurveyedSite[], asked: readonly string[] | undefined): string[] {
  const known = sites.flatMap(({ cluster }) => cluster.regions)
  if (asked === undefined) return [...new Set(known.filter((one) => one.sites).map(({ name }) => name))]
  const unknown = checkList(asked, 'regions').find((name) => !known.some((one) => one.name === name))
  if (unknown === undefined) return [...new Set(asked)]
  const names = [...new Set(known.map(({ name }) => name))].join(', ')
  throw new CacheError('UNKNOWN_REGION', `there is no region ${unknown}; there are ${names}`)
}

export async function carryOut(plans: readonly RegionPlan[], options: SiteOptions): Promise<SiteOutcome> {
  const outcome = {
    regions: plans.map(({ region }) => region),
    emptied: plans.flatMap(({ emptied }) => emptied),
    missing: [...new Set(plans.flatMap(({ missing }) => missing))],
  }
  if (options.dryRun === true || plans.length === 0) return outcome
  await options.confirm?.(outcome)
  for (const plan of plans) await plan.run()
  return outcome
}

/** Runs `call`, and adds the site's name to the message of any error. */
export async function inSite<T>({ name }: Pick<Site, 'name'>, call: () => Promise<T>): Promise<T> {
  try {
    return await call()
  } catch (cause) {
    const { code, message } = toCacheError(cause)
    throw new CacheError(code, `site ${name}: ${message}`, { cause })
  }
}
