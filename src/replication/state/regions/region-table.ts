/**
 * Looks up the regions of the topology: their settings, the partition of a key, and this node's share of each region's
 * size. A region's size limits its data in the whole cluster, without counting followers. So each node enforces a share
 * in proportion to the partitions of which it is primary.
 *
 * Region ids are not reused. An id below `nextRegionId` that is in no record belongs to a dropped region. It may still
 * occur in logs and copies, until the primaries have removed its entries through the log.
 */

import type { Engine } from '../../../engine/engine.ts'
import {
  type GroupRecord,
  groupOf,
  locate,
  type RegionRecord,
  type Topology,
} from '../../../topology/topology.ts'
import type { Replica } from '../replicas/replica.ts'
import { isHiddenRegion, LOCK_MARKERS_REGION, pendingRegionOf, userRegionOf } from './hidden-regions.ts'

export class RegionTable {
  readonly #engine: Engine
  #regions: (RegionRecord | undefined)[] = []
  /** The placement group of each region, indexed by region id. */
  #groups: (GroupRecord | undefined)[] = []
  /** This node's share of each region's size, indexed by region id. 0 means no limit. */
  #budgetBytes: number[] = []
  /** This node's share of each region's `maxPendingBytes`, indexed by region id. */
  #pendingBytesMax: number[] = []
  #nextRegionId = 0
  #adoptedRegions: readonly RegionRecord[] | undefined
  ids: readonly number[] = []
  /** Whether any region is coherent, which means that its near caches never return outdated values. */
  hasCoherent = false

  constructor(engine: Engine) {
    this.#engine = engine
  }

  adopt(topology: Topology): void {
    if (topology.regions === this.#adoptedRegions) return
    this.#adoptedRegions = topology.regions
    this.#regions = []
    this.#groups = []
    this.#budgetBytes = []
    this.#pendingBytesMax = []
    this.#nextRegionId = topology.nextRegionId
    this.hasCoherent = topology.regions.some((region) => region.coherent)
    const formerIds = this.ids
    this.ids = topology.regions.map((region) => region.regionId)
    for (const region of topology.regions) {
      this.#regions[region.regionId] = region
      this.#groups[region.regionId] = groupOf(topology, region)
      if (!this.#engine.hasRegion(region.regionId))
        this.#engine.addRegion(region.regionId, { policy: region.policy })
      this.#engine.setPolicy(region.regionId, region.policy)
      this.#engine.setEntryBytesMax(region.regionId, region.maxEntryBytes ?? 0)
      const pendingId = pendingRegionOf(region.regionId)
      if (region.write !== undefined && !this.#engine.hasRegion(pendingId)) this.addDroppedOrHidden(pendingId)
    }
    // Switching a dropped region to LRU frees the extra memory of its policy, such as a frequency sketch.
    for (const id of formerIds) if (this.#regions[id] === undefined) this.#engine.setPolicy(id, 'lru')
  }

  get(regionId: number): RegionRecord | undefined {
    return this.#regions[regionId]
  }

  groupOf(regionId: number): GroupRecord | undefined {
    return this.#groups[regionId]
  }

  budgetBytes(regionId: number): number {
    return this.#budgetBytes[regionId] ?? 0
  }

  pendingBytesMax(regionId: number): number {
    // Shares are updated only at the end of the event-loop turn, so the share can still be 0 just after a takeover.
    return this.#pendingBytesMax[regionId] || 1
  }

  /** The partition of a key; −1 when there is no such region. */
  locate(regionId: number, key: Uint8Array, start: number, end: number): number {
    const group = this.#groups[regionId]
    return group === undefined ? -1 : locate(group, regionId, key, start, end)
  }

  /** Adds a dropped or hidden region that the engine does not know yet. @returns false for any other region */
  addDroppedOrHidden(regionId: number): boolean {
    const isHidden = isHiddenRegion(regionId)
    if (regionId >= this.#nextRegionId && !isHidden) return false
    this.#engine.addRegion(regionId, { policy: 'lru', isPinned: isHidden })
    return true
  }

  /** Dropped regions of which this node still holds entries as primary. */
  droppedRegionIds(): number[] {
    const engine = this.#engine
    return engine
      .regionIds()
      .filter((regionId) => this.#isDropped(regionId) && engine.regionStats(regionId).entries > 0)
  }

  /**
   * Whether the region was dropped. A hidden region, such as that of locks, is dropped with the region it belongs to.
   */
  #isDropped(regionId: number): boolean {
    if (regionId === LOCK_MARKERS_REGION) return false
    return this.#regions[isHiddenRegion(regionId) ? userRegionOf(regionId) : regionId] === undefined
  }

  setBudgets(primaries: readonly Replica[]): void {
    // Counted once per group, since there may be thousands of regions.
    const shares = new Map<GroupRecord, number>()
    for (const regionId of this.ids) {
      const region = this.#regions[regionId]
      const group = this.#groups[regionId]
      if (region === undefined || group === undefined) continue
      const share = shares.get(group) ?? shareOf(group, primaries)
      shares.set(group, share)
      const bytes = region.sizeBytes > 0 ? Math.max(1, Math.floor(region.sizeBytes * share)) : 0
      this.#budgetBytes[regionId] = bytes
      this.#pendingBytesMax[regionId] = (region.maxPendingBytes ?? 0) * share
      const entries = region.maxEntries > 0 ? Math.max(1, Math.round(region.maxEntries * share)) : 0
      this.#engine.setBudget(regionId, bytes, entries)
    }
  }
}

/** The share of the group's partitions that these replicas lead. */
function shareOf({ firstPartition, partitionCount }: GroupRecord, primaries: readonly Replica[]): number {
  const end = firstPartition + partitionCount
  let primaryCount = 0
  for (const { partition } of primaries) if (partition >= firstPartition && partition < end) primaryCount++
  return primaryCount / partitionCount
}
