/** A region with other sites, as a node uses it. */

import { admits } from '../../../engine/entry-tags.ts'
import { CacheError } from '../../../kernel/errors.ts'
import type { RoleTags } from '../../../kernel/role-tags.ts'
import { isSender, type RegionSites, type SiteMember } from '../../../topology/sites.ts'
import type { GroupRecord, RegionRecord } from '../../../topology/topology.ts'
import { advanced, type Cursor, type Origin, type Position } from '../../../wire/site-changes.ts'
import type { SiteConflict } from '../../../wire/site-requests.ts'
import type { EmptyingCause } from '../../../wire/site-status.ts'

/** Conflicts that wait for a synchronizer. Further ones are only counted. */
const CONFLICTS_MAX = 1000
const CONFLICT_BYTES_MAX = 4 * 1024 * 1024

interface RaisedConflict extends SiteConflict {
  /** Of each of the two values. They begin with the roles that it is reserved for. */
  readonly tags: readonly Uint8Array[]
}

/** What has come from one site. */
export class Arrivals {
  imported = 0
  gaps = 0
  conflicts = 0
  dropped = 0
  /** Monotonic. */
  heardMs: number | undefined
  /** By stream that this node leads: the wall-clock time up to which it is complete. */
  readonly asOfMs: Map<number, number> = new Map()
  /** By partition: the record of the backlog with which that site last emptied it. */
  readonly emptiedAt: Map<number, number> = new Map()

  /** @param isBehind whether the cursor is beyond the section: it is a repeat, or another sender has got further */
  arrived(stream: number, asOfMs: number, isBehind: boolean, nowMs: number): void {
    this.heardMs = nowMs
    this.asOfMs.set(stream, isBehind ? Math.max(asOfMs, this.asOfMs.get(stream) ?? 0) : asOfMs)
  }
}

export class Link {
  region: RegionRecord
  group: GroupRecord
  sites: RegionSites
  readonly self: SiteMember
  /** Tag invalidations that had begun when this node last heard of them: what a value that is written now has seen. */
  tagsSeen: readonly Cursor[] = []
  /** Partitions, by cause. */
  readonly emptied: Map<EmptyingCause, number> = new Map()
  /** By site, while this node leads a stream: the monotonic time up to which that site is known to have got everything. */
  readonly deliveredMs: Map<number, number> = new Map()
  readonly #arrivals = new Map<number, Arrivals>()
  readonly #conflicts: RaisedConflict[] = []
  #conflictBytes = 0

  constructor(region: RegionRecord, group: GroupRecord, sites: RegionSites, self: SiteMember) {
    this.region = region
    this.group = group
    this.sites = sites
    this.self = self
  }

  /** Whether the changes of this site travel. */
  get sends(): boolean {
    return isSender(this.sites, this.self.name)
  }

  /** The sites to which they travel. */
  get receivers(): SiteMember[] {
    return this.sends ? this.sites.members.filter(({ id }) => id !== this.self.id) : []
  }

  /** The number of the stream of tags. */
  get tagStream(): number {
    return this.group.partitionCount
  }

  partitionOf(stream: number): number {
    return this.group.firstPartition + (stream % this.group.partitionCount)
  }

  /** Undefined unless the changes of that site count. */
  sender(site: number): SiteMember | undefined {
    return this.sites.members.find(({ id, name }) => id === site && isSender(this.sites, name))
  }

  /** @throws CacheError PERMISSION_DENIED for a stranger, INVALID_ARGUMENT if its partitions do not correspond */
  admit({ site, clusterId, regionId, partitionCount }: Origin): SiteMember {
    const { region, group, self } = this
    const member = this.sender(site)
    if (member?.clusterId !== clusterId || site === self.id) {
      throw new CacheError(
        'PERMISSION_DENIED',
        `the site ${self.name} takes no changes of the region ${region.name} from cluster ${clusterId}: compare \`ringcache site status\` in both sites`,
      )
    }
    if (regionId !== region.regionId || partitionCount !== group.partitionCount) {
      throw new CacheError(
        'INVALID_ARGUMENT',
        `the region ${region.name} has number ${regionId} and ${partitionCount} partitions in ${member.name}, but number ${region.regionId} and ${group.partitionCount} partitions in ${self.name}: remove a site and add it again`,
      )
    }
    return member
  }

  heard(site: number, position: Position): void {
    if (this.sender(site) === undefined) return
    this.tagsSeen = advanced(this.tagsSeen, site, position)
  }

  /** Follows a change of the record in which this site stays the same member. */
  adopt(region: RegionRecord, group: GroupRecord, sites: RegionSites): void {
    this.region = region
    this.group = group
    this.sites = sites
    this.tagsSeen = this.tagsSeen.filter(({ site }) => this.sender(site) !== undefined)
    for (const site of this.#arrivals.keys()) if (this.sender(site) === undefined) this.#arrivals.delete(site)
  }

  arrivals(site: number): Arrivals {
    const arrivals = this.#arrivals.get(site) ?? new Arrivals()
    this.#arrivals.set(site, arrivals)
    return arrivals
  }

  get hasConflicts(): boolean {
    return this.#conflicts.length > 0
  }

  get takesConflicts(): boolean {
    return this.#conflicts.length < CONFLICTS_MAX && this.#conflictBytes < CONFLICT_BYTES_MAX
  }

  raise(conflict: RaisedConflict): void {
    this.#conflicts.push(conflict)
    this.#conflictBytes += bytesOf(conflict)
  }

  /** The oldest conflicts, up to the one that exceeds `bytesMax`. Those with a value for other roles are discarded. */
  takeConflicts(bytesMax: number, roles: RoleTags): SiteConflict[] {
    let [count, bytes] = [0, 0]
    for (const conflict of this.#conflicts) {
      if (bytes > bytesMax) break
      count++
      bytes += bytesOf(conflict)
    }
    this.#conflictBytes -= bytes
    return this.#conflicts
      .splice(0, count)
      .filter(({ tags }) => roles === undefined || tags.every((one) => admits(one, 0, one.length, roles)))
  }
}

function bytesOf({ key, winner, loser, tags }: RaisedConflict): number {
  return tags.reduce((sum, { length }) => sum + length, key.length + winner.bytes.length + loser.bytes.length)
}
