/**
 * Links a partition's entries into the eviction order, the timing wheel and the tag index after this node becomes
 * primary, and unlinks them after the node loses that role. The time for the role change itself does not depend on the
 * number of entries, because the work is done afterwards, by an incremental walk in hash order.
 *
 * Until the walk has reached an entry:
 * - The entry counts towards its region's budget if, and only if, this node is primary.
 * - On a primary, the entry may be missing from the eviction order, the timing wheel and the tag index. A read checks
 *   the entry's expiry and tags anyway, and a write links the entry.
 * - On a follower, the entry may still be in the eviction order and the wheel, but is never offered for eviction or
 *   expiry.
 *
 * Another role change restarts the walk. Each entry records whether it is linked, so no entry is linked twice.
 */

import type { Catalog } from './catalog.ts'
import type { EntryReader } from './entry-reader.ts'
import { type EntryIndex, type EntryTable, NIL, UNLINKED } from './entry-table.ts'
import type { EntryTags } from './entry-tags.ts'
import type { IsUsefulVictim } from './eviction/policy.ts'
import type { UseTimes } from './eviction/use-times.ts'
import { HASH_END, type KeyIndex } from './key-index.ts'
import type { Partition } from './partition.ts'
import type { Region } from './region.ts'
import type { TimingWheel } from './timing-wheel.ts'

export interface IndexBuilderParts {
  readonly table: EntryTable
  readonly index: KeyIndex
  readonly wheel: TimingWheel
  readonly tags: EntryTags
  readonly catalog: Catalog
  readonly reader: EntryReader
  readonly uses: UseTimes
}

/**
 * The number of entries that one step of reindexing visits. A step may exceed this number by one page of the key index.
 * Each step leaves one list of inherited entries, so smaller steps would make evictions slower.
 */
export const LINKED_PER_SLICE: number = 512
/**
 * A search for an eviction victim skips entries of partitions for which this node is no longer primary. One search
 * skips at most this many entries.
 */
const SKIPPED_PER_VICTIM = 256

export class IndexBuilder {
  readonly #parts: IndexBuilderParts
  /**
   * Maps each partition that is being reindexed to the key hash at which the scan of its entries resumes. The
   * partitions are in the order in which their roles changed.
   */
  readonly #walks = new Map<Partition, number>()
  /** The partitions that are reindexed first, because a caller is waiting for their indexes. */
  readonly #urgent = new Set<Partition>()
  /**
   * Whether a search for an eviction victim has already indexed a batch of entries itself. Only one such extra batch is
   * allowed between two regular indexing steps (`proceed`).
   */
  #hasVictimLinked = false

  constructor(parts: IndexBuilderParts) {
    this.#parts = parts
  }

  get isIdle(): boolean {
    return this.#walks.size === 0
  }

  isWalking(p: Partition): boolean {
    return this.#walks.has(p)
  }

  /** Starts or restarts reindexing the partition's entries after this node has gained or lost the role of primary. */
  begin(p: Partition): void {
    if (p.entries > 0) this.#walks.set(p, 0)
    else this.end(p)
  }

  end(p: Partition): void {
    this.#walks.delete(p)
    this.#urgent.delete(p)
  }

  /** Moves the partition ahead of the other partitions that wait to be reindexed. */
  prioritize(p: Partition): void {
    if (this.#walks.has(p)) this.#urgent.add(p)
  }

  /** Runs one event-loop turn's share of the reindexing. Returns whether work remains. */
  proceed(): boolean {
    this.#hasVictimLinked = false
    this.slice()
    return !this.isIdle
  }

  /**
   * Processes about `LINKED_PER_SLICE` entries. Entries of primary partitions are added to the indexes, and other
   * entries are removed from the indexes.
   * @param isWanted selects the partitions to work on, by default all partitions
   */
  slice(isWanted?: (p: Partition) => boolean): void {
    let left = LINKED_PER_SLICE
    for (const partitions of [this.#urgent, this.#walks.keys()]) {
      for (const p of partitions) {
        if (isWanted?.(p) !== false) left -= this.#walk(p, left)
        if (left <= 0) return
      }
    }
  }

  /** Returns the entry that the region's policy would evict next from this node's primary partitions, or NIL. */
  victim(region: Region, helps: IsUsefulVictim | undefined): EntryIndex {
    if (!this.isIdle && !region.hasInherited && !this.#hasVictimLinked) {
      // This node has just become primary, so first add some of the existing entries to the eviction policy. Otherwise
      // the policy might know only newly written entries, and would evict those.
      this.#hasVictimLinked = true
      this.slice((p) => p.primary && region.storedEntries(p.slot) > 0)
    }
    for (let passed = 0; passed < SKIPPED_PER_VICTIM; passed++) {
      const e = region.victim(helps)
      if (e === NIL) break
      if (this.isIdle || this.#parts.catalog.partitionOf(e).primary) return e
      this.unlink(region, e)
    }
    return NIL
  }

  /** Removes the entry from the eviction order and the timing wheel, if it is in them. */
  unlink(region: Region, e: EntryIndex): void {
    const { table, wheel } = this.#parts
    wheel.cancel(e)
    if (region.isPinned || table.next(e) === UNLINKED) return
    region.unlink(e)
    table.setNext(e, UNLINKED)
  }

  /** Reindexes about `entriesMax` more entries of the partition, and returns the amount of work done. */
  #walk(p: Partition, entriesMax: number): number {
    const entries: EntryIndex[] = []
    const { nextHash, work } = this.#parts.index.collectSlice(
      p.directory,
      this.#walks.get(p) ?? HASH_END,
      entriesMax,
      entries,
    )
    if (p.primary) this.#link(p, entries)
    else for (const e of entries) this.#forget(e)
    if (nextHash < HASH_END) this.#walks.set(p, nextHash)
    else this.end(p)
    return work
  }

  #forget(e: EntryIndex): void {
    const region = this.#parts.catalog.regionOf(e)
    this.unlink(region, e)
    // Clear the entry's eviction queue id, which would be outdated if this node became primary again.
    if (!region.isPinned) this.#parts.table.setPrevious(e, NIL)
  }

  /** Adds the entries to the timing wheel, the tag index and the eviction policy. */
  #link(p: Partition, entries: readonly EntryIndex[]): void {
    const { table, wheel, tags, catalog } = this.#parts
    const byRegion = new Map<Region, EntryIndex[]>()
    for (const e of this.#oldestFirst(p, entries)) {
      // Cancel any old expiry timer first. If this node was primary before, the entry may still be scheduled with an
      // outdated clock offset.
      wheel.cancel(e)
      if (table.expiresAtMs(e) !== 0) wheel.schedule(e)
      tags.index(p, e)
      const region = catalog.regionOf(e)
      if (region.isPinned || table.next(e) !== UNLINKED) continue
      if (byRegion.get(region)?.push(e) === undefined) byRegion.set(region, [e])
    }
    for (const [region, inherited] of byRegion) region.policy.inherited(inherited)
  }

  #oldestFirst(p: Partition, entries: readonly EntryIndex[]): Uint32Array {
    const { table, reader, catalog, uses } = this.#parts
    const times = entries.map((e) =>
      p.lastReadMs > 0 && catalog.regionOf(e).countsUses ? uses.lastMs(e) : 0,
    )
    const epochs = new Float64Array(entries.length)
    const sequences = new Float64Array(entries.length)
    const order = new Uint32Array(entries.length)
    for (let i = 0; i < entries.length; i++) {
      epochs[i] = reader.versionEpoch(entries[i] as number)
      sequences[i] = reader.versionSequence(entries[i] as number)
      order[i] = i
    }
    // Without times of use, entries are sorted by version. Those of one batch share a version too, so the key hash decides,
    // which gives the same order on every node.
    order.sort(
      (a, b) =>
        (times[a] as number) - (times[b] as number) ||
        (epochs[a] as number) - (epochs[b] as number) ||
        (sequences[a] as number) - (sequences[b] as number) ||
        table.hash(entries[a] as number) - table.hash(entries[b] as number),
    )
    return order.map((i) => entries[i] as number)
  }
}
