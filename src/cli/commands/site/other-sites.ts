/** Finds and connects to the other sites (linked clusters) of the cluster that a command is connected to. */

import type { Admin } from '../../../admin/admin.ts'
import { inSite, type Site } from '../../../admin/sites/site.ts'
import { CacheError, toCacheError } from '../../../kernel/errors.ts'
import type { DirectSite } from '../../../sites/index.ts'
import type { SiteMemberMessage, SitesMessage } from '../../../wire/services/admin.ts'
import { connectOptions, withCache } from '../../connection/cache-access.ts'
import type { SharedOptions } from '../../connection/connection.ts'
import { withAdmin } from '../../connection/connection.ts'
import { tlsOf } from '../../connection/tls.ts'
import { EXIT, exitCodeOf } from '../../exit-codes.ts'

export interface RegionOptions extends SharedOptions {
  readonly region?: readonly string[]
}

export type SiteAddress = Pick<SiteMemberMessage, 'name' | 'address'>

/** The site configuration of the cluster that the command is connected to. */
export interface Home {
  /** This cluster's site name, or undefined if the cluster has never been a site. */
  readonly name: string | undefined
  readonly clusterName: string
  readonly regions: readonly { readonly name: string; readonly sites: SitesMessage }[]
  /** The member sites of all `regions`, including this site. */
  readonly members: readonly SiteMemberMessage[]
}

export interface SilentSite {
  readonly site: string
  readonly reason: string
}

/** Time limit for clearing one partition, retries included. */
const CLEAR_MS = 30_000
/**
 * The environment variables for credentials, in groups that are overridden as a whole for a remote site. For example,
 * setting RINGCACHE_SITE_US_CA makes the site `us` ignore RINGCACHE_CA, RINGCACHE_CERT and RINGCACHE_KEY.
 */
const VARIABLES = [
  ['TOKEN', 'TOKEN_FILE'],
  ['CA', 'CERT', 'KEY'],
]

export async function homeOf(admin: Admin, { region: asked }: RegionOptions): Promise<Home> {
  const { clusterName, regions: all } = await admin.sites.list()
  const unknown = asked?.find((name) => !all.some((region) => region.name === name))
  if (unknown !== undefined)
    throw new CacheError(
      'UNKNOWN_REGION',
      `there is no region ${unknown}; there are ${all.map(({ name }) => name).join(', ')}`,
    )
  const known = all.flatMap(({ name, sites }) => (sites === null ? [] : { name, sites }))
  const regions = known.filter(({ name }) => asked?.includes(name) ?? true)
  const members = new Map(
    regions.flatMap(({ sites }) => sites.members.map((one) => [one.name, one] as const)),
  )
  const name = [...regions, ...known].find(({ sites }) => sites.site !== '')?.sites.site
  return { name, clusterName, regions, members: [...members.values()] }
}

/**
 * Returns the connection options for another site. Site-specific variables take precedence: for the site `us`,
 * RINGCACHE_SITE_US_TOKEN replaces RINGCACHE_TOKEN, and so on.
 */
function optionsFor({ name, address }: SiteAddress, options: SharedOptions): SharedOptions {
  if (address === '')
    throw new CacheError(
      'UNAVAILABLE',
      `its address is not recorded: run \`ringcache site add ${name} HOST:PORT\` in another site`,
    )
  const prefix = prefixOf(name)
  const variables = { ...process.env }
  for (const set of VARIABLES)
    if (set.some((one) => variables[prefix + one]))
      for (const one of set) variables[`RINGCACHE_${one}`] = variables[prefix + one]
  return { ...options, address: [address], variables }
}

/**
 * Builds the settings for connecting directly to each peer site, without a message broker. Each site gets its own
 * credentials.
 */
export async function directSites(
  peers: readonly SiteAddress[],
  options: SharedOptions,
  timeoutMs: number,
): Promise<Record<string, DirectSite>> {
  const sites = peers.map(async (peer) => {
    const own = optionsFor(peer, options)
    const { sources = false } = (await tlsOf(own.config, own.variables)) ?? {}
    return [peer.name, { ...(await connectOptions(own, timeoutMs)), tls: sources }] as const
  })
  return Object.fromEntries(await Promise.all(sites))
}

/** Rewrites an error message about another site, so that its advice names that site's environment variables. */
export function adviceFor(site: string, message: string): string {
  return message.replace(/RINGCACHE_(?=TOKEN|CA\b|CERT\b|KEY\b)/g, prefixOf(site))
}

function prefixOf(site: string): string {
  return `RINGCACHE_SITE_${site.toUpperCase().replace(/\W/g, '_')}_`
}

export function siteOf(name: string, admin: Admin, options: SharedOptions, address?: string): Site {
  const clear = (region: string) =>
    withCache(options, region, CLEAR_MS, async ({ client }) => void (await client.clear()))
  return { name, admin, address, cache: { region: (region) => ({ clear: () => clear(region) }) } }
}

/**
 * Calls `run` with clients for the given sites, and closes the clients afterwards. Each client connects on its first
 * call.
 */
export async function withSites<T>(
  addresses: readonly SiteAddress[],
  options: SharedOptions,
  run: (sites: Site[]) => Promise<T>,
): Promise<T> {
  const [first, ...rest] = addresses
  if (first === undefined) return run([])
  const own = await inSite(first, async () => optionsFor(first, options))
  return withAdmin(own, (admin) =>
    withSites(rest, options, (others) => run([siteOf(first.name, admin, own, first.address), ...others])),
  ).catch((error: unknown) => {
    if (!(error instanceof CacheError && error.message.startsWith(`site ${first.name}: `))) throw error
    throw new CacheError(error.code, adviceFor(first.name, error.message), { cause: error })
  })
}

/**
 * Works like `withSites`, but leaves out the sites that do not answer.
 * @param mayFail returns true for a site that should also be left out when it answers with an error. Errors from the
 * other sites are thrown.
 */
export function withAnsweringSites<T>(
  addresses: readonly SiteAddress[],
  options: SharedOptions,
  run: (sites: Site[], silent: SilentSite[]) => Promise<T>,
  mayFail: (site: string) => boolean = () => false,
): Promise<T> {
  const silent = addresses
    .filter(({ address }) => address === '')
    .map(({ name }) => ({ site: name, reason: 'its address is not recorded' }))
  const answers = (site: Site): Promise<Site[]> =>
    inSite(site, async () => {
      try {
        await site.admin.sites.list()
        return [site]
      } catch (error) {
        const { code, message } = toCacheError(error)
        if (exitCodeOf(code) !== EXIT.unreachable && !mayFail(site.name)) throw error
        silent.push({ site: site.name, reason: adviceFor(site.name, message).split('\n')[0] ?? '' })
        return []
      }
    })
  return withSites(
    addresses.filter(({ address }) => address !== ''),
    options,
    async (sites) => run((await Promise.all(sites.map(answers))).flat(), silent),
  )
}
