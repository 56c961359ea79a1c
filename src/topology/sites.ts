/**
 * The sites of a region are independent clusters that send each other the region's changes. Each site stores its own
 * copy of the site list in its topology, so no site depends on another site for any decision. `ringcache/admin` keeps
 * the copies consistent.
 */

import { invalidArgument } from '../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import { checked, choice, type Layout, list, struct, text, varint } from '../wire/layouts.ts'
import type { SitesMessage } from '../wire/services/admin.ts'

/**
 * How writes are replicated to other sites. `copy` sends the values, whereas `invalidate` sends each set as a delete.
 */
export type SiteMode = 'copy' | 'invalidate'
/** Whether a site clears or keeps a partition after it has missed some of that partition's changes. */
export type GapPolicy = 'clear' | 'keep'

/** The topology stores values by their index in these two lists, so the order must not change. */
export const SITE_MODES: readonly SiteMode[] = ['copy', 'invalidate']
export const GAP_POLICIES: readonly GapPolicy[] = ['clear', 'keep']
const SITES_MAX = 8
const SITE_ADDRESS_BYTES_MAX = 1024

export interface SiteMember {
  readonly name: string
  readonly clusterId: string
  /**
   * The numeric id by which all sites refer to this site. Ids are never reused, because a new id is chosen above every
   * earlier `version` of the site list. A site that is removed and added again thus does not inherit its old
   * replication progress.
   */
  readonly id: number
  /** The addresses of the site's nodes, such as `us1:7401,us2:7401`, or an empty string if they are unknown. */
  readonly address: string
}

export interface SiteSettings {
  readonly mode: SiteMode
  /** The name of the only site that sends changes, or an empty string if all sites send. */
  readonly source: string
  readonly onGap: GapPolicy
}

export interface RegionSites extends SiteSettings {
  /** The name of the local site, or an empty string if this cluster is not a member. */
  readonly site: string
  /** All sites, including the local site. The list is empty if this cluster is not a member. */
  readonly members: readonly SiteMember[]
  /** The version of the site list. It rises with each change, and is never below the id of a member. */
  readonly version: number
}

/** The sites of a region that has not been linked yet. */
export const NO_SITES: RegionSites = {
  mode: 'copy',
  source: '',
  onGap: 'clear',
  site: '',
  members: [],
  version: 0,
}

/** Returns whether the region has other sites, and so takes part in cross-site replication. */
export function isLinked(sites: RegionSites | undefined): sites is RegionSites {
  return sites !== undefined && sites.members.length > 1
}

/** Returns whether `site` sends its changes to the other sites. */
export function isSender({ source }: Pick<SiteSettings, 'source'>, site: string): boolean {
  return source === '' || source === site
}

/**
 * Refuses to restore or import the missing keys of a region that sends its changes. The old values would arrive in the
 * other sites as new writes, and replace entries that only those sites have.
 * @throws CacheError INVALID_ARGUMENT
 */
export function refuseOldEntries(region: string, sites: SitesMessage | null | undefined): void {
  if (!sites || sites.members.length < 2 || !isSender(sites, sites.site)) return
  throw invalidArgument(
    `the region ${region} sends its changes to other sites, where these entries could replace newer ones: fill it with \`ringcache site warm\`, choose other regions with --region, or replace the entries in all sites with --overwrite`,
  )
}

/**
 * Returns whether this site is still being added to the region. During that time, clearing the region here does not
 * clear the other sites.
 *
 * The state is encoded in the site list's `version`, which equals a member's id during the addition, and exceeds all
 * ids once the addition is complete.
 */
export function isJoining({ members, version }: SitesMessage): boolean {
  return members.some(({ id }) => id === version)
}

/** Returns the reason why a site list is invalid, or undefined if it is valid. */
export function problemOfSites({ site, source, members, version }: SitesMessage): string | undefined {
  const names = members.map(({ name }) => name)
  const invalid = [...names, ...(source === '' ? [] : [source])].find((name) => !isName(name))
  if (invalid !== undefined) return `invalid site name "${invalid}": use ${NAME_ALLOWED}`
  if (members.length > SITES_MAX) return `a region has at most ${SITES_MAX} sites`
  for (const field of ['name', 'clusterId', 'id'] as const)
    if (new Set(members.map((member) => member[field])).size < members.length)
      return `two sites have the same ${field}`
  if (members.length === 0 ? site !== '' : !names.includes(site)) return 'this site is not among the members'
  if (members.some(({ clusterId }) => !/^[0-9a-f]{1,64}$/.test(clusterId))) return 'a cluster id is invalid'
  if (members.some(({ address }) => !/^[!-?A-~]*$/.test(address) || address.length > SITE_ADDRESS_BYTES_MAX))
    return `the address of a site has credentials, other characters than ASCII, or more than ${SITE_ADDRESS_BYTES_MAX}`
  if (members.some(({ id }) => id < 1 || id > version)) return 'the id of a site is out of range'
  return undefined
}

const MEMBER = struct<SiteMember>({
  name: text(64),
  clusterId: text(64),
  id: varint,
  address: text(SITE_ADDRESS_BYTES_MAX),
})

export const REGION_SITES: Layout<RegionSites> = checked(
  struct<RegionSites>({
    mode: choice(SITE_MODES, 'mode of sites'),
    source: text(64),
    onGap: choice(GAP_POLICIES, 'policy for gaps'),
    site: text(64),
    members: list(MEMBER, 'sites', SITES_MAX),
    version: varint,
  }),
  (sites) => problemOfSites(sites) === undefined,
  (sites) => `inconsistent sites: ${problemOfSites(sites)}`,
)
