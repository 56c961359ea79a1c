/**
 * Provides the tag operations on a partition: finding the entries that carry a tag, and invalidating a tag.
 *
 * Every replica has a Bloom filter of its tags (tag-filter.ts), which is rebuilt incrementally once it is full. Only a
 * primary has a tag index (tag-index.ts), which is incomplete until `IndexBuilder` has walked the whole partition.
 */

import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import type { RoleTags } from '../kernel/role-tags.ts'
import { VISITED_PER_STEP } from '../kernel/timing/work-scheduler.ts'
import type { Catalog } from './catalog.ts'
import type { EntryReader } from './entry-reader.ts'
import type { EntryIndex } from './entry-table.ts'
import type { EntryTags, TaggedPage } from './entry-tags.ts'
import type { IndexBuilder } from './index-builder.ts'
import { HASH_END, type KeyIndex } from './key-index.ts'
import type { Partition } from './partition.ts'
import type { TagFilter } from './tag-filter.ts'
import { type PendingInvalidation, TagInvalidations } from './tag-invalidations.ts'

export interface PartitionTagsParts {
  readonly entries: EntryReader
  readonly catalog: Catalog
  readonly entryTags: EntryTags
  readonly index: KeyIndex
  readonly indexBuilder: IndexBuilder
  readonly memory: MemoryAccount
}

export class PartitionTags {
  readonly #entries: EntryReader
  readonly #catalog: Catalog
  readonly #tags: EntryTags
  readonly #index: KeyIndex
  readonly #indexBuilder: IndexBuilder
  readonly #memory: MemoryAccount
  /** Partitions whose tag filter is full. */
  readonly #renewing: Set<Partition> = new Set()

  constructor(parts: PartitionTagsParts) {
    this.#entries = parts.entries
    this.#catalog = parts.catalog
    this.#tags = parts.entryTags
    this.#index = parts.index
    this.#indexBuilder = parts.indexBuilder
    this.#memory = parts.memory
  }

  /**
   * Returns whether an entry of the partition may carry a tag with this hash. The check reads one word of a Bloom
   * filter, so false positives are possible.
   */
  mayHave(partition: number, tagHash: number): boolean {
    return this.#tags.filters.mayHave(partition, tagHash)
  }

  /**
   * Finds the partitions that may contain any of the tags, and returns their positions in `partitions`, in ascending
   * order.
   */
  select(partitions: Int32Array, tagHashes: readonly number[]): number[] {
    return this.#tags.filters.select(partitions, tagHashes)
  }

  /** Returns whether the primary's tag index is complete. If it is not, indexing this partition gets priority. */
  awaitIndex(partition: number): boolean {
    const p = this.#catalog.partition(partition)
    if (this.#isIndexed(p)) return true
    this.#indexBuilder.prioritize(p)
    return false
  }

  /**
   * Returns up to `limit` entries that carry the tag. This node must be the partition's primary. If the tag index is
   * incomplete, the call first completes it synchronously (see `awaitIndex`). A pinned (never evicted) region is
   * scanned directly instead.
   */
  find(
    partition: number,
    regionId: number,
    tag: Uint8Array,
    limit: number = Number.POSITIVE_INFINITY,
  ): EntryIndex[] {
    const p = this.#catalog.partition(partition)
    const found: EntryIndex[] = []
    const region = this.#catalog.findRegion(regionId)
    if (p.primary && !this.#isIndexed(p) && region?.isPinned === true) {
      for (const e of region.storedEntries(p.slot) === 0 ? [] : region.pinned(p.slot))
        if (this.#entries.carries(e, tag) && found.push(e) === limit) break
      return found
    }
    while (p.primary && !this.#isIndexed(p)) this.#indexBuilder.slice((one) => one === p)
    for (let from: number | undefined = 0; from !== undefined && found.length < limit;) {
      const page = this.#tags.find(p, regionId, tag, from, limit - found.length)
      found.push(...page.entries)
      from = page.next
    }
    return found
  }

  /**
   * Returns one page of the entries that carry the tag. Call this method only after `awaitIndex` has returned true.
   * @param from 0 for the first page, and otherwise `next` of the previous page
   */
  page(
    partition: number,
    regionId: number,
    tag: Uint8Array,
    from: number,
    limit: number = Number.POSITIVE_INFINITY,
  ): TaggedPage {
    return this.#tags.find(this.#catalog.partition(partition), regionId, tag, from, limit)
  }

  /**
   * Returns whether a caller with these roles may remove every entry that carries the tag. This node must be the
   * primary.
   */
  admits(partition: number, regionId: number, tag: Uint8Array, roles: RoleTags): boolean {
    if (roles === undefined || !this.#tags.hasReserved) return true
    return this.find(partition, regionId, tag).every((e) => this.#entries.admits(e, roles))
  }

  /**
   * Hides the entries that carry the tag and were written before the invalidation.
   * @param settled the sequence number up to which earlier invalidations have finished removing their entries. These
   * invalidations are dropped.
   * @param hasInvalidationStamp whether the node-wide `InvalidationStamps` table records the time of this invalidation.
   * If so, the partition does not record that time itself.
   */
  invalidate(
    partition: number,
    invalidation: PendingInvalidation,
    settled: number,
    hasInvalidationStamp = false,
  ): void {
    this.#catalog.mayBeStale = true
    const p = this.#catalog.partition(partition)
    const { regionId, tag } = invalidation
    p.invalidations ??= new TagInvalidations()
    const before = p.invalidations.bytes
    p.invalidations.add(
      invalidation,
      hasInvalidationStamp ? undefined : this.#tags.hash(regionId, tag, 0, tag.length),
      settled,
    )
    this.#memory.add('engine', p.invalidations.bytes - before)
  }

  /** Returns the partition's tag invalidations, or undefined if no tag was ever invalidated. */
  invalidations(partition: number): TagInvalidations | undefined {
    return this.#catalog.partition(partition).invalidations
  }

  /** Replaces a partition's invalidations after the partition's data has been copied from another source. */
  setInvalidations(partition: number, invalidations: TagInvalidations | undefined): void {
    if (invalidations !== undefined) this.#catalog.mayBeStale = true
    this.#replaceInvalidations(this.#catalog.partition(partition), invalidations)
  }

  /**
   * Returns the time at which an entry with an invalidated tag stops being readable as stale, or 0 if it is unreadable
   * immediately. Returns undefined if the entry is not invalidated or is no longer in the partition.
   */
  invalidatedEndMs(partition: number, e: EntryIndex): number | undefined {
    const p = this.#catalog.partition(partition)
    if (!this.#tags.holds(p, e) || p.invalidations === undefined) return undefined
    return this.#tags.endMs(e, p.invalidations.pending, this.#entries.graceMs(e))
  }

  /** Returns whether the entry's partition has recorded an invalidation of the tag since the entry was created. */
  isInvalidated(
    e: EntryIndex,
    isStaleAccepted: boolean,
    tag: Uint8Array,
    start: number,
    end: number,
    nowMs: number,
  ): boolean {
    const { invalidations } = this.#catalog.partitionOf(e)
    if (invalidations === undefined) return false
    const hash = this.#tags.hash(this.#entries.regionId(e), tag, start, end)
    return this.#entries.createdAtMs(e) <= invalidations.invalidatedMs(hash, isStaleAccepted, nowMs)
  }

  /** Queues the partition's tag filter for rebuilding, because the filter is full. */
  renewSoon(p: Partition): void {
    this.#renewing.add(p)
  }

  /** Runs one bounded step of rebuilding the tag Bloom filters that have filled up. Returns whether work remains. */
  renewFilters(): boolean {
    let left = VISITED_PER_STEP
    for (const p of this.#renewing) {
      const filter = p.tagFilter as TagFilter
      if (!filter.isRenewing) filter.renew(p.entries)
      const entries: EntryIndex[] = []
      const { nextHash, work } = this.#index.collectSlice(p.directory, filter.nextHash, left, entries)
      for (const e of entries) this.#tags.forEachHash(e, (hash) => filter.found(hash))
      filter.nextHash = nextHash
      if (nextHash < HASH_END) break
      filter.renewed()
      if (this.#catalog.findPartition(p.number) === p) this.#tags.filters.set(p.number, filter)
      if (!filter.isFull && !filter.isTooLarge(p.entries)) this.#renewing.delete(p)
      left -= work
      if (left <= 0) break
    }
    return this.#renewing.size > 0
  }

  /** Releases the tag index, tag filter and invalidations of an empty partition that is being freed. */
  free(p: Partition): void {
    this.#renewing.delete(p)
    p.tags?.close()
    p.tagFilter?.close()
    this.#replaceInvalidations(p, undefined)
  }

  #replaceInvalidations(p: Partition, invalidations: TagInvalidations | undefined): void {
    this.#memory.add('engine', (invalidations?.bytes ?? 0) - (p.invalidations?.bytes ?? 0))
    p.invalidations = invalidations
  }

  #isIndexed(p: Partition): boolean {
    return p.tagFilter === undefined || !this.#indexBuilder.isWalking(p)
  }
}
