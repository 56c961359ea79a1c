/**
 * What callers do with the tags of a partition: find the entries that carry one, and invalidate it.
 *
 * Every replica has a filter of its tags (tag-filter.ts), which is built again in slices once it is full. Only a primary has
 * an index (tag-index.ts), which is incomplete until the linker has passed the partition.
 */

import type { MemoryAccount } from '../kernel/memory-account.ts'
import type { RoleTags } from '../kernel/role-tags.ts'
import type { Catalog } from './catalog.ts'
import type { EntryReader } from './entry-reader.ts'
import type { EntryIndex } from './entry-table.ts'
import type { EntryTags, TaggedPage } from './entry-tags.ts'
import { type IndexBuilder, LINKED_PER_SLICE } from './index-builder.ts'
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

  /** False if no entry carries a tag with this hash. It reads one word of a filter. */
  mayHave(partition: number, tagHash: number): boolean {
    return this.#tags.filters.mayHave(partition, tagHash)
  }

  /** The positions of the partitions that may have one of the tags, ascending. */
  select(partitions: Int32Array, tagHashes: readonly number[]): number[] {
    return this.#tags.filters.select(partitions, tagHashes)
  }

  /** Whether the tag index of a primary has all its entries. If not, the partition is linked before others. */
  awaitIndex(partition: number): boolean {
    const p = this.#catalog.partition(partition)
    if (this.#isIndexed(p)) return true
    this.#indexBuilder.prioritize(p)
    return false
  }

  /**
   * Entries that carry the tag, `limit` at most. Only for partitions of which this node is primary. Unless the region is
   * pinned, this finishes the index first: see `awaitIndex`.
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
    for (let from: number | undefined = 0; from !== undefined && found.length < limit; ) {
      const page = this.#tags.find(p, regionId, tag, from, limit - found.length)
      found.push(...page.entries)
      from = page.next
    }
    return found
  }

  /** A bounded part of `find`. Only after `awaitIndex`. @param from 0, or `next` of the page before */
  page(
    partition: number,
    regionId: number,
    tag: Uint8Array,
    from: number,
    limit: number = Number.POSITIVE_INFINITY,
  ): TaggedPage {
    return this.#tags.find(this.#catalog.partition(partition), regionId, tag, from, limit)
  }

  /** Whether a caller with these roles may remove every entry that carries the tag. Only at the primary. */
  admits(partition: number, regionId: number, tag: Uint8Array, roles: RoleTags): boolean {
    if (roles === undefined || !this.#tags.hasReserved) return true
    return this.find(partition, regionId, tag).every((e) => this.#entries.admits(e, roles))
  }

  /**
   * Hides the older entries that carry the tag.
   * @param settled entries of invalidations up to this sequence are removed
   * @param hasInvalidationStamp whether the tag has an invalidation stamp, so that the history of the partition need
   *   not hold it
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

  /** Undefined if no tag was ever invalidated. */
  invalidations(partition: number): TagInvalidations | undefined {
    return this.#catalog.partition(partition).invalidations
  }

  /** Replaces the invalidations of a partition, whose data was copied from elsewhere. */
  setInvalidations(partition: number, invalidations: TagInvalidations | undefined): void {
    if (invalidations !== undefined) this.#catalog.mayBeStale = true
    this.#replaceInvalidations(this.#catalog.partition(partition), invalidations)
  }

  /**
   * When an entry ends that is hidden because of its tags, 0 if at once. Undefined if it is not hidden, or no longer in
   * the partition.
   */
  invalidatedEndMs(partition: number, e: EntryIndex): number | undefined {
    const p = this.#catalog.partition(partition)
    if (!this.#tags.holds(p, e) || p.invalidations === undefined) return undefined
    return this.#tags.endMs(e, p.invalidations.pending, this.#entries.graceMs(e))
  }

  /** Whether the partition's history says that the tag was invalidated since the entry was created. */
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

  /** The filter of the partition is full. */
  renewSoon(p: Partition): void {
    this.#renewing.add(p)
  }

  /** Does one slice of renewing filters. @returns whether there is more to do */
  renewFilters(): boolean {
    let left = LINKED_PER_SLICE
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

  /** The partition is empty, and is freed. */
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
