/**
 * What the procedures over several sites share. No transaction spans clusters, so each procedure reads all sites, plans, asks,
 * and then changes one site after the other. Its last step is the one by which a second run sees that nothing is left to do.
 * A site refuses a change if somebody else has changed its list since it was read.
 */

import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { warnOfUnknown } from '../../kernel/option-checks.ts'
import { isJoining, NO_SITES } from '../../topology/sites.ts'
import type { ListSitesReply, SiteRegionMessage, SitesMessage } from '../../wire/admin.ts'
import type { Admin } from '../admin.ts'
import { checkList } from '../link.ts'

/** A cluster, with the clients that reach it. */
export interface Site {
  readonly name: string
  readonly admin: Admin
  /** A client without a key prefix. It empties regions. */
  readonly cache: { region(name: string): { clear(): Promise<unknown> } }
  /** Where the other sites reach it: `host:port,host:port`. `addSite` records it. Default: it stays as it is. */
  readonly address?: string | undefined
}

export interface Emptying {
  readonly region: string
  readonly site: string
  readonly reason: string
}

export interface SiteOutcome {
  /** The regions whose sites change. Empty: there is nothing to do. */
  readonly regions: readonly string[]
  /** Where entries are deleted. */
  readonly emptied: readonly Emptying[]
  /** Members that were not given, and so keep their old list. Run the procedure again once they answer. */
  readonly missing: readonly string[]
}

export interface SiteOptions {
  /** Default: all regions with `sites`. */
  readonly regions?: readonly string[] | undefined
  /** Called before the first change. If it rejects, nothing is changed. */
  readonly confirm?: ((outcome: SiteOutcome) => Promise<void>) | undefined
  /** Returns what would happen, and changes nothing. */
  readonly dryRun?: boolean | undefined
}

export const SITE_OPTIONS: readonly string[] = ['regions', 'confirm', 'dryRun']

/** What a procedure will do with one region. */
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
  /** Undefined: the site has no such region. */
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

  /** Whether the list names this very cluster, and not an earlier one of the same name. */
  isIn({ members }: SitesMessage): boolean {
    const { name, cluster } = this.site
    return members.some((member) => member.name === name && member.clusterId === cluster.clusterId)
  }

  /** Stores the list here. One that is here already is sent again, since a former run may not have reached every primary. */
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
   * Makes it a member, with nothing left of what it held. It is emptied once it notes its changes, since a value from
   * before that would stay here alone.
   */
  async join(wanted: SitesMessage): Promise<void> {
    if (isJoining(this.#sites)) await this.#store(this.#sites)
    else {
      // Nothing old may be copied to the others meanwhile.
      await this.clear()
      const version = Math.max(...wanted.members.map(({ id }) => id))
      await this.#store({ ...wanted, site: this.site.name, version })
    }
    await this.clear()
    await this.write(wanted)
  }

  /** From now on it neither sends nor receives. */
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

/** Whether two sites have the same members and settings. */
export function isSameList(a: SitesMessage, b: SitesMessage): boolean {
  const textOf = ({ mode, source, onGap, members }: SitesMessage): string =>
    JSON.stringify([mode, source, onGap, members.map((m) => [m.name, m.clusterId, m.id, m.address])])
  return textOf(a) === textOf(b)
}

/** The member with the latest list; the first of them if several have it. */
export function newest(regions: readonly SiteRegion[]): SiteRegion | undefined {
  const members = regions.filter((region) => region.isIn(region.sites))
  return members.sort((a, b) => b.sites.version - a.sites.version)[0]
}

/** The members of a list that are not among these. */
export function absent({ members }: SitesMessage, given: readonly SiteRegion[]): string[] {
  return members.map(({ name }) => name).filter((name) => !given.some(({ site }) => site.name === name))
}

export async function survey(sites: readonly Site[]): Promise<SurveyedSite[]> {
  if (!Array.isArray(sites) || sites.length === 0 || sites.some((site) => !site?.admin || !site.cache))
    throw invalidArgument('give each site as { name, admin, cache }')
  for (const site of sites as readonly Site[])
    warnOfUnknown(site, ['name', 'admin', 'cache', 'address'], 'a site')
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

/** The regions that were asked for, or else all of these sites that have `sites`. */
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

/** Adds the name of the site to an error. */
export async function inSite<T>({ name }: Pick<Site, 'name'>, call: () => Promise<T>): Promise<T> {
  try {
    return await call()
  } catch (cause) {
    const { code, message } = toCacheError(cause)
    throw new CacheError(code, `site ${name}: ${message}`, { cause })
  }
}
