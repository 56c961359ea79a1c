/**
 * This node's state for one region that is replicated between sites, which are separate clusters
 * (docs/internals/features/sites.md). Processes called synchronizers carry the changes between the sites in streams: one stream
 * for each partition, and one for tag invalidations. A node *leads* the streams of which it is primary.
 */

import { admits } from '../../engine/entry-tags.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { RoleTags } from '../../kernel/role-tags.ts'
import { isSender, type RegionSites, type SiteMember } from '../../topology/sites.ts'
import type { GroupRecord, RegionRecord } from '../../topology/topology.ts'
import type { EmptyingCause } from '../../wire/services/site-status.ts'
import { type Cursor, type Origin, type Position, withAdvancedCursor } from '../../wire/site-changes.ts'
import type { SiteConflict } from '../../wire/site-requests.ts'

/** The limit of conflicts that are queued until a synchronizer fetches them. Further conflicts are only counted. */
const CONFLICTS_MAX = 1000
const CONFLICT_BYTES_MAX = 4 * 1024 * 1024

interface QueuedConflict extends SiteConflict {
  /** The encoded tags of each of the two values. A value's tags begin with the roles for which it is reserved. */
  readonly tags: readonly Uint8Array[]
}

/** Counts and progress of the changes from one other site. `SiteLinkStatus` describes the counters. */
export class ImportProgress {
  imported = 0
  gaps = 0
  conflicts = 0
  dropped = 0
  /** Monotonic time at which the last message of that site arrived. */
  receivedMs: number | undefined
  /** For each stream that this node leads, the wall-clock time up to which all changes have arrived. */
  readonly asOfMs: Map<number, number> = new Map()
  /** For each partition, the number of the backlog record with which that site last emptied it. */
  readonly emptiedAtRecord: Map<number, number> = new Map()

  /**
   * Records that a message of the stream has arrived.
   * @param isBehind whether later changes have already arrived, because this message is a repeat or another sender is
   * ahead. The stream's time must not move back then.
   */
  recordArrival(stream: number, asOfMs: number, isBehind: boolean, nowMs: number): void {
    this.receivedMs = nowMs
    this.asOfMs.set(stream, isBehind ? Math.max(asOfMs, this.asOfMs.get(stream) ?? 0) : asOfMs)
  }
}

export class Link {
  region: RegionRecord
  group: GroupRecord
  sites: RegionSites
  readonly self: SiteMember
  /**
   * For each site, the position of its latest tag invalidation that this node knows. A value that is written now counts
   * as newer than those invalidations.
   */
  tagsSeen: readonly Cursor[] = []
  /** How many partitions were emptied automatically, by cause. */
  readonly emptied: Map<EmptyingCause, number> = new Map()
  /**
   * For each receiving site, the monotonic time up to which it has received everything. The map is empty unless this
   * node leads a stream.
   */
  readonly deliveredMs: Map<number, number> = new Map()
  readonly #arrivals = new Map<number, ImportProgress>()
  readonly #conflicts: QueuedConflict[] = []
  #conflictBytes = 0

  constructor(region: RegionRecord, group: GroupRecord, sites: RegionSites, self: SiteMember) {
    this.region = region
    this.group = group
    this.sites = sites
    this.self = self
  }

  /** Whether this site sends its changes to the other sites. */
  get sends(): boolean {
    return isSender(this.sites, this.self.name)
  }

  /** The sites that receive this site's changes. */
  get receivers(): SiteMember[] {
    return this.sends ? this.sites.members.filter(({ id }) => id !== this.self.id) : []
  }

  /** The index of the stream of tag invalidations, which follows the streams of the partitions. */
  get tagStream(): number {
    return this.group.partitionCount
  }

  partitionOf(stream: number): number {
    return this.group.firstPartition + (stream % this.group.partitionCount)
  }

  /** The site with this id, or undefined if it is not a member that may send changes. */
  sender(site: number): SiteMember | undefined {
    return this.sites.members.find(({ id, name }) => id === site && isSender(this.sites, name))
  }

  /**
   * Checks the origin of incoming changes.
   * @throws CacheError PERMISSION_DENIED if it is not a linked sender, INVALID_ARGUMENT if its region id or partition
   * count differs
   */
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

  /** Advances `tagsSeen` to a tag invalidation of the site. */
  advanceTagsSeen(site: number, position: Position): void {
    if (this.sender(site) === undefined) return
    this.tagsSeen = withAdvancedCursor(this.tagsSeen, site, position)
  }

  /** Applies a topology change in which this site keeps its member id. */
  adopt(region: RegionRecord, group: GroupRecord, sites: RegionSites): void {
    this.region = region
    this.group = group
    this.sites = sites
    this.tagsSeen = this.tagsSeen.filter(({ site }) => this.sender(site) !== undefined)
    for (const site of this.#arrivals.keys()) if (this.sender(site) === undefined) this.#arrivals.delete(site)
  }

  arrivals(site: number): ImportProgress {
    const arrivals = this.#arrivals.get(site) ?? new ImportProgress()
    this.#arrivals.set(site, arrivals)
    return arrivals
  }

  get hasConflicts(): boolean {
    return this.#conflicts.length > 0
  }

  get hasRoomForConflicts(): boolean {
    return this.#conflicts.length < CONFLICTS_MAX && this.#conflictBytes < CONFLICT_BYTES_MAX
  }

  queueConflict(conflict: QueuedConflict): void {
    this.#conflicts.push(conflict)
    this.#conflictBytes += bytesOf(conflict)
  }

  /**
   * Removes and returns the oldest conflicts, including the first that exceeds `bytesMax`. A conflict is discarded if
   * one of its values is reserved for roles that the caller lacks.
   */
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
      .filter(
        ({ tags }) =>
          roles === undefined || tags.every((valueTags) => admits(valueTags, 0, valueTags.length, roles)),
      )
  }
}

function bytesOf({ key, winner, loser, tags }: QueuedConflict): number {
  return tags.reduce((sum, { length }) => sum + length, key.length + winner.bytes.length + loser.bytes.length)
}
