/**
 * The sites of a region: independent clusters that send each other its changes. Each site keeps its own copy of the list
 * in its own topology, so no site needs another one to decide anything. `ringcache/admin` keeps the copies alike.
 */

import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import type { SitesMessage } from '../wire/admin.ts'
import { checked, choice, type Layout, list, struct, text, varint } from '../wire/layouts.ts'

/** `copy`: values travel. `invalidate`: a set travels as a delete. */
export type SiteMode = 'copy' | 'invalidate'
/** What a site does with a partition of which it has missed changes. */
export type GapPolicy = 'clear' | 'keep'

/** The positions in these lists are stored in the topology. */
export const SITE_MODES: readonly SiteMode[] = ['copy', 'invalidate']
export const GAP_POLICIES: readonly GapPolicy[] = ['clear', 'keep']
const SITES_MAX = 8
const SITE_ADDRESS_BYTES_MAX = 1024

export interface SiteMember {
  readonly name: string
  readonly clusterId: string
  /** Above every `version` before it was added, and the same in every site. A site that is added again gets a new id, and so new cursors. */
  readonly id: number
  /** Its nodes, such as `us1:7401,us2:7401`. Empty: unknown. */
  readonly address: string
}

export interface SiteSettings {
  readonly mode: SiteMode
  /** The only site that sends. Empty: all do. */
  readonly source: string
  readonly onGap: GapPolicy
}

export interface RegionSites extends SiteSettings {
  /** The name of this site. Empty: it is not a member. */
  readonly site: string
  /** Includes this site. Empty if it is not a member. */
  readonly members: readonly SiteMember[]
  /** Rises with each change, and is never below the id of a member. */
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

/** Whether the region has other sites. Only then does anything travel. */
export function isLinked(sites: RegionSites | undefined): sites is RegionSites {
  return sites !== undefined && sites.members.length > 1
}

/** Whether the changes of that site travel to the others. */
export function isSender({ source }: Pick<SiteSettings, 'source'>, site: string): boolean {
  return source === '' || source === site
}

/** Whether this site is being added: a finished list has a version above all ids. Its clears do not travel yet. */
export function isJoining({ members, version }: SitesMessage): boolean {
  return members.some(({ id }) => id === version)
}

/** Why the record cannot hold these sites, or undefined. */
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
