/**
 * The storage engine of one node: partitions of entries, found by key, limited by budgets, expired by time. It knows no
 * network, clock or cluster; times are arguments. The layers above decide what to store and what to remove: the engine
 * never removes an entry by itself.
 *
 * - Keys and values are in a record log (memory-log), their links in columns (entry-table, key-index). There is no
 *   JavaScript object per entry, so a million entries cost the garbage collector nothing.
 * - An entry is a number. It is valid until the entry is removed; a new value for its key keeps it.
 * - Entries of partitions of which this node is primary are *linked*: in their region's eviction order and budget, and
 *   in the timing wheel. Those of followers are only stored. `buildIndexes` follows a change of the role, in slices (index-builder.ts).
 * - This file has regions, partitions, budgets and maintenance. entry-reader.ts reads an entry and entry-writer.ts changes
 *   it. `tags` finds and invalidates by tag, and `clears` removes by prefix.
 * - Each call does work bounded by its arguments. `put` and `maintain` compact in slices.
 * - A call that throws has changed nothing. OVERLOADED: the memory limit would be exceeded. INTERNAL: a caller's
 *   mistake.
 */

import { type HashKey, halfSipHash } from '../kernel/hash.ts'
import type { MemoryAccount } from '../kernel/memory-account.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import { Catalog } from './catalog.ts'
import { Clears } from './clears.ts'
import type { EntryDraft } from './entry-draft.ts'
import { EntryReader } from './entry-reader.ts'
import { type EntryIndex, EntryTable, NIL, UNLINKED } from './entry-table.ts'
import { EntryTags } from './entry-tags.ts'
import { EntryWriter, type RemovalReason } from './entry-writer.ts'
import type { EvictionPolicyName } from './eviction/policy.ts'
import { IndexBuilder, LINKED_PER_SLICE } from './index-builder.ts'
import { InvalidationStamps } from './invalidation-stamps.ts'
import { invariant } from './invariant.ts'
import { KeyIndex } from './key-index.ts'
import { INLINE_VALUE_BYTES_MAX, type LargeValue, LargeValues } from './large-value.ts'
import { MemoryLog } from './memory-log.ts'
import type { Partition, PartitionWatcher } from './partition.ts'
import type { PartitionClock } from './partition-clock.ts'
import { PartitionTags } from './partition-tags.ts'
import { RECORD_SLOTS } from './record.ts'
import { Region, type RegionParts, type RegionStats } from './region.ts'
import { SegmentPool } from './segment-pool.ts'
import { EXPIRY_MS_MAX, TimingWheel } from './timing-wheel.ts'

export { EntryDraft } from './entry-draft.ts'
export type { EntryIndex } from './entry-table.ts'
export { carriesTag } from './entry-tags.ts'
export { RemovalReason } from './entry-writer.ts'
export type { EvictionPolicyName } from './eviction/policy.ts'
export { Freshness } from './freshness.ts'
export { type InvalidationStamps, STAMP_END, type StampScope, WHOLE_TABLE } from './invalidation-stamps.ts'
export { HASH_END } from './key-index.ts'
export { INLINE_VALUE_BYTES_MAX, type LargeValue } from './large-value.ts'
export type { PartitionWatcher } from './partition.ts'
export type { RegionStats } from './region.ts'
export {
  isClearedBy,
  PENDING_MAX,
  type PendingClear,
  type PendingInvalidation,
  TagInvalidations,
} from './tag-invalidations.ts'

/** Returned if there is no entry. */
export const NO_ENTRY = -1

const SEGMENT_BYTES_MIN = 128 * 1024
/** Entries that one slice of maintenance hands over to another policy. */
const HANDED_OVER_PER_SLICE = 2048
/** A partition with no more entries is discarded at once. */
const DISCARDED_AT_ONCE = 32

export interface EngineOptions {
  /** Secret of the key hash. The same on all nodes of a cluster, so that digests can be compared. */
  readonly hashKey: HashKey
  /** Checked before memory is allocated. Held memory is reported under 'engine'. */
  readonly memory: MemoryAccount
  /** A power of two, 128 KiB at least. Default 1 MiB. */
  readonly segmentBytes?: number
  /** `buildIndexes` has work to do. */
  readonly buildIndexesSoon?: () => void
  readonly brokenRules?: BrokenRules | undefined
}

export interface EngineStats {
  readonly entries: number
  /** Records of live entries, without large values. */
  readonly liveBytes: number
  /** Segments of the record log. */
  readonly logBytes: number
  /** Segments kept for reuse. */
  readonly idleBytes: number
  readonly columnBytes: number
  readonly indexBytes: number
  readonly largeBytes: number
  readonly compactedBytes: number
  readonly scheduled: number
}

export class Engine extends EntryReader {
  readonly index: KeyIndex
  readonly wheel: TimingWheel
  readonly invalidationStamps: InvalidationStamps
  readonly tags: PartitionTags
  readonly clears: Clears
  readonly #hashKey: HashKey
  readonly #pool: SegmentPool
  readonly #indexBuilder: IndexBuilder
  readonly #writer: EntryWriter
  readonly #buildIndexesSoon: (() => void) | undefined
  /** Partitions that are no longer held, and still have entries. */
  readonly #discarded: Set<Partition> = new Set()
  readonly #regionParts: RegionParts
  /** Regions whose policy is being changed. */
  readonly #changing: Set<Region> = new Set()
  /** Whether a change of the expiry keeps the version of the value. False until all nodes of the cluster know of it. */
  keepsValueVersions = false
  /** The size of a large value for which the node makes room. It becomes 0 once a value of that size is allocated. */
  awaitedValueBytes = 0

  constructor(options: EngineOptions) {
    const { hashKey, memory, segmentBytes = 1024 * 1024 } = options
    invariant(
      segmentBytes >= SEGMENT_BYTES_MIN && (segmentBytes & (segmentBytes - 1)) === 0,
      `segmentBytes is ${segmentBytes}; it has to be a power of two, ${SEGMENT_BYTES_MIN} or more`,
    )
    const pool = new SegmentPool(memory, segmentBytes)
    const table = new EntryTable(memory)
    const log = new MemoryLog(pool, table)
    const catalog = new Catalog(log)
    const entryTags = new EntryTags(table, log, memory, hashKey, catalog)
    const storage = { table, log, catalog, entryTags, largeValues: new LargeValues(pool) }
    super(storage)
    const index = new KeyIndex(memory, table, log)
    const wheel = new TimingWheel(table, (e) => this.#dueMs(e))
    const indexBuilder = new IndexBuilder({ table, index, wheel, tags: entryTags, catalog, reader: this })
    this.index = index
    this.wheel = wheel
    this.invalidationStamps = new InvalidationStamps(hashKey, memory, options.brokenRules)
    this.tags = new PartitionTags({ entries: this, catalog, entryTags, index, indexBuilder, memory })
    this.#writer = new EntryWriter({
      ...storage,
      index,
      wheel,
      indexBuilder,
      invalidationStamps: this.invalidationStamps,
      tags: this.tags,
    })
    this.clears = new Clears(this, this.#writer, catalog, index)
    this.#hashKey = hashKey
    this.#pool = pool
    this.#indexBuilder = indexBuilder
    this.#buildIndexesSoon = options.buildIndexesSoon
    this.#regionParts = {
      table,
      memory,
      bytesOf: (e) => this.entryBytes(e),
      writtenMs: (e) => this.createdAtMs(e) - catalog.partitionOf(e).clock.offsetMs,
    }
  }

  // Regions and partitions

  /** With `isPinned`, its entries are not evicted for others. */
  addRegion(
    regionId: number,
    options: { readonly policy: EvictionPolicyName; readonly isPinned?: boolean },
  ): void {
    this.catalog.addRegion(
      regionId,
      (slot) => new Region(regionId, slot, this.#regionParts, options.policy, options.isPinned),
    )
  }

  /** The region keeps its entries. `maintain` hands them over to the new policy in slices. */
  setPolicy(regionId: number, policy: EvictionPolicyName): void {
    const region = this.catalog.region(regionId)
    if (region.wantPolicy(policy)) this.#changing.add(region)
  }

  /** An entry that is stored from now on with more bytes of key and value puts its region over budget. 0: no limit. */
  setEntryBytesMax(regionId: number, bytes: number): void {
    this.catalog.region(regionId).entryBytesMax = bytes
  }

  hasRegion(regionId: number): boolean {
    return this.catalog.findRegion(regionId) !== undefined
  }

  /** Ids of all regions that were ever added. */
  regionIds(): number[] {
    return this.catalog.regions.map((region) => region.id)
  }

  /** The entries of the region in one partition, whatever its role. */
  regionEntries(partition: number, regionId: number): number {
    return this.catalog.region(regionId).storedEntries(this.catalog.partition(partition).slot)
  }

  /** Sets this node's share of the region's size, over the entries of which it is primary. 0: no limit. */
  setBudget(regionId: number, bytes: number, entries: number): void {
    const region = this.catalog.region(regionId)
    const wasBudgeted = region.isBudgeted
    region.budgetBytes = bytes
    region.budgetEntries = entries
    if (region.isBudgeted === wasBudgeted) return
    for (const p of this.catalog.partitions)
      if (p !== undefined) p.budgetedBytes += (wasBudgeted ? -1 : 1) * region.storedBytes(p.slot)
  }

  /** Creates an empty replica, as a follower. @throws CacheError OVERLOADED */
  addPartition(partition: number): void {
    this.catalog.addPartition(partition, this.index)
  }

  hasPartition(partition: number): boolean {
    return this.catalog.findPartition(partition) !== undefined
  }

  /** Removes about `entriesMax` entries, and the partition once it is empty. Call again until it returns true. */
  dropPartition(partition: number, entriesMax: number = Number.POSITIVE_INFINITY): boolean {
    const p = this.catalog.partition(partition)
    if (!this.#drain(p, entriesMax)) return false
    this.entryTags.filters.set(partition, undefined)
    this.catalog.giveUp(p)
    return true
  }

  /** The partition is no longer held, and may be added again. `maintain` frees the memory of its entries. */
  discardPartition(partition: number): void {
    const p = this.catalog.partition(partition)
    this.setPrimary(partition, false)
    p.watchers = undefined
    this.entryTags.filters.set(partition, undefined)
    this.catalog.giveUp(p)
    if (p.entries <= DISCARDED_AT_ONCE) this.#drain(p, Number.POSITIVE_INFINITY)
    else this.#discarded.add(p)
  }

  isPrimary(partition: number): boolean {
    return this.catalog.partition(partition).primary
  }

  /** The partition's entries count towards the budgets at once, or no longer. `buildIndexes` does the rest. */
  setPrimary(partition: number, primary: boolean): void {
    const p = this.catalog.partition(partition)
    if (p.primary === primary) return
    p.primary = primary
    const sign = primary ? 1 : -1
    for (const region of p.entries === 0 ? [] : this.catalog.regions) {
      const entries = region.storedEntries(p.slot)
      region.count(sign * entries, sign * region.storedBytes(p.slot))
      if (primary && entries > 0) region.policy.tookOver?.()
    }
    p.tags?.close()
    p.tags = undefined
    this.#indexBuilder.begin(p)
    if (!this.#indexBuilder.isIdle) this.#buildIndexesSoon?.()
  }

  /** Does one slice of adding entries to the indexes, or removing them. @returns whether there is more to do */
  buildIndexes(): boolean {
    return this.#indexBuilder.proceed()
  }

  /**
   * The clock by which the entries expire. Its offset to monotonic time must not change while the partition is primary.
   */
  clock(partition: number): PartitionClock {
    return this.catalog.partition(partition).clock
  }

  // Finding

  /** The hash of a key, for `find`, `put` and buckets. */
  hashKey(regionId: number, bytes: Uint8Array, start: number, end: number): number {
    return halfSipHash(this.#hashKey, regionId, bytes, start, end)
  }

  /** The hash of a tag, for `tags.mayHave` and for invalidation stamps. */
  hashTag(regionId: number, bytes: Uint8Array, start: number, end: number): number {
    return this.entryTags.hash(regionId, bytes, start, end)
  }

  /** The entry with exactly this key, expired or not, or NO_ENTRY. */
  find(
    partition: number,
    regionId: number,
    hash: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): EntryIndex {
    const { slot } = this.catalog.region(regionId)
    const e = this.index.find(this.catalog.partition(partition).directory, hash, slot, bytes, start, end)
    return e === NIL ? NO_ENTRY : e
  }

  /** Counts a read of the entry for eviction. No effect on entries that are not linked. */
  touch(e: EntryIndex): void {
    const slots = this.log.field(e, RECORD_SLOTS)
    if (!(this.catalog.partitions[slots >>> 16] as Partition).primary || this.table.next(e) === UNLINKED)
      return
    const region = this.catalog.regions[slots & 0xffff] as Region
    if (!region.isPinned) region.policy.touched(e)
  }

  // Writing

  /**
   * Stores the draft. If there is an entry with its key, that is replaced and keeps its number.
   * @throws CacheError OVERLOADED if there is no memory for it: nothing was changed.
   */
  put(draft: EntryDraft): EntryIndex {
    return this.#writer.put(draft)
  }

  /** Changes the expiry of the entry (0: never) and its version. @throws CacheError OVERLOADED */
  setExpiry(e: EntryIndex, expiresAtMs: number, versionEpoch: number, versionSequence: number): void {
    this.#writer.setExpiry(e, expiresAtMs, versionEpoch, versionSequence, this.keepsValueVersions)
  }

  remove(e: EntryIndex, reason?: RemovalReason): void {
    this.#writer.remove(e, reason)
  }

  /**
   * Allocates a value above INLINE_VALUE_BYTES_MAX, with one reference for the caller. @throws CacheError OVERLOADED
   */
  newLargeValue(totalBytes: number): LargeValue {
    invariant(totalBytes > INLINE_VALUE_BYTES_MAX, `a large value of ${totalBytes} bytes`)
    const value = this.largeValues.create(totalBytes)
    if (totalBytes >= this.awaitedValueBytes) this.awaitedValueBytes = 0
    return value
  }

  // Budgets and time

  overBudget(regionId: number): boolean {
    return this.catalog.region(regionId).overBudget
  }

  /**
   * The linked entry that the region's policy evicts now, or NO_ENTRY. The caller has to remove it.
   * @param partitions those that have to shrink, if not all. The entry may still be of another one.
   */
  victim(regionId: number, partitions?: ReadonlySet<number>): EntryIndex {
    const helps = partitions && ((e: EntryIndex): boolean => partitions.has(this.partition(e)))
    const e = this.#indexBuilder.victim(this.catalog.region(regionId), helps)
    return e === NIL ? NO_ENTRY : e
  }

  /** The entries in a region's eviction order. */
  linkedEntries(regionId: number): Iterable<EntryIndex> {
    return this.catalog.region(regionId).policy.entries()
  }

  /** The entries of a pinned region in one partition, whatever its role. */
  pinnedEntries(partition: number, regionId: number): Iterable<EntryIndex> {
    const region = this.catalog.region(regionId)
    const { slot } = this.catalog.partition(partition)
    return region.storedEntries(slot) === 0 ? [] : region.pinned(slot)
  }

  /** The region with the most primary bytes, of the wanted ones with or without a budget; undefined if all are empty. */
  fullestRegion(isBudgeted: boolean, isWanted: (regionId: number) => boolean): number | undefined {
    let fullest: Region | undefined
    for (const region of this.catalog.regions) {
      if (region.isPinned || region.entries === 0 || region.isBudgeted !== isBudgeted) continue
      if ((fullest === undefined || region.bytes > fullest.bytes) && isWanted(region.id)) fullest = region
    }
    return fullest?.id
  }

  /**
   * Passes up to `limit` linked entries that are due to the callback, each once. It removes the entry or sets another
   * expiry.
   * @param nowMs monotonic time
   * @returns how many. `isExpiryBehind` shows whether there may be more.
   */
  expireDue(nowMs: number, limit: number, onDue: (e: EntryIndex) => void): number {
    if (this.#indexBuilder.isIdle) return this.wheel.advance(nowMs, limit, onDue)
    return this.wheel.advance(nowMs, limit, (e) => {
      if (!this.catalog.partitionOf(e).primary) return
      if (this.#dueMs(e) <= nowMs) onDue(e)
      else this.wheel.schedule(e)
    })
  }

  /** Whether `expireDue` at this time may find more. */
  isExpiryBehind(nowMs: number): boolean {
    return this.wheel.isBehind(nowMs)
  }

  // Enumeration and statistics

  /** The partition's digest, 64 buckets of two words. It changes with the entries: copy it to keep it. */
  digest(partition: number): Uint32Array {
    return this.catalog.partition(partition).digest
  }

  /** Visits all entries of one of a partition's 64 buckets. The visitor may remove only the entry that it is given. */
  forEachInBucket(partition: number, bucket: number, visit: (e: EntryIndex) => void): void {
    const entries: EntryIndex[] = []
    this.index.collectBucket(this.catalog.partition(partition).directory, bucket, entries)
    for (const e of entries) visit(e)
  }

  /**
   * Appends entries of a partition whose hash is at least `hash` to `into`: one page of the index. Pages are in the
   * order of the hash.
   * @returns the first hash after them; 2^32 if there are no more
   */
  collectFrom(partition: number, hash: number, into: EntryIndex[]): number {
    return this.index.collectFrom(this.catalog.partition(partition).directory, hash, into)
  }

  /** Notifies `watcher` of each change to the partition from now on. */
  watch(partition: number, watcher: PartitionWatcher): void {
    const p = this.catalog.partition(partition)
    p.watchers = [...(p.watchers ?? []), watcher]
  }

  unwatch(partition: number, watcher: PartitionWatcher): void {
    const p = this.catalog.findPartition(partition)
    const left = p?.watchers?.filter((one) => one !== watcher) ?? []
    if (p !== undefined) p.watchers = left.length === 0 ? undefined : left
  }

  /** Whether the partition is held, and has been since `watch` was called with this watcher. */
  isWatchedBy(partition: number, watcher: PartitionWatcher): boolean {
    return this.catalog.findPartition(partition)?.watchers?.includes(watcher) === true
  }

  /** Number of entries in one partition. */
  entries(partition: number): number {
    return this.catalog.partition(partition).entries
  }

  /** Bytes of one partition, counted as for budgets. */
  partitionBytes(partition: number): number {
    return this.catalog.partition(partition).bytes
  }

  /** The part of `partitionBytes` in regions with a budget, and in those that are never evicted. */
  budgetedBytes(partition: number): number {
    return this.catalog.partition(partition).budgetedBytes
  }

  /** The sum of `partitionBytes`. */
  get entriesBytes(): number {
    return this.#writer.entriesBytes
  }

  /** Held memory that new entries can use, at once or after compaction. */
  get reusableBytes(): number {
    return (
      this.log.unusedBytes + this.#pool.idleCount * this.#pool.segmentBytes + this.largeValues.reusableBytes
    )
  }

  /** The numbers of the partitions held. */
  partitions(): number[] {
    return this.catalog.partitionNumbers()
  }

  regionStats(regionId: number): RegionStats {
    return this.catalog.region(regionId).stats
  }

  get stats(): EngineStats {
    return {
      entries: this.table.count,
      liveBytes: this.log.liveBytes,
      logBytes: this.log.usedBytes,
      idleBytes: this.#pool.idleCount * this.#pool.segmentBytes,
      columnBytes: this.table.bytes,
      indexBytes: this.index.bytes,
      largeBytes: this.largeValues.heldBytes,
      compactedBytes: this.log.movedBytes,
      scheduled: this.wheel.count,
    }
  }

  /** What its parts hold, summed anew, for tests. It must equal what the engine has reported to the memory account. */
  get allocatedBytes(): number {
    const { logBytes, idleBytes, columnBytes, indexBytes, largeBytes } = this.stats
    let bytes = logBytes + this.log.reservedBytes + idleBytes + largeBytes + this.largeValues.reusableBytes
    bytes += columnBytes + indexBytes + this.invalidationStamps.bytes
    for (const { policy } of this.catalog.regions) bytes += policy.heldBytes ?? 0
    for (const p of this.catalog.partitions)
      bytes += (p?.tags?.bytes ?? 0) + (p?.tagFilter?.bytes ?? 0) + (p?.invalidations?.bytes ?? 0)
    return bytes
  }

  /** Releases memory that was not used for a while. To be called every 50 ms. */
  trim(): void {
    this.#pool.trim()
  }

  /**
   * Does one slice of compaction, which copies about `bytesMax`, and one each of a change of policy, of discarding a
   * partition and of renewing tag filters.
   * @returns whether there is more to do
   */
  maintain(bytesMax: number): boolean {
    for (const region of this.#changing) {
      if (!region.changePolicy(HANDED_OVER_PER_SLICE)) this.#changing.delete(region)
      break
    }
    let left = LINKED_PER_SLICE
    for (const p of this.#discarded) {
      const { entries } = p
      if (this.#drain(p, left)) this.#discarded.delete(p)
      left -= Math.max(1, entries)
      if (left <= 0) break
    }
    const isBusy = this.tags.renewFilters() || this.#changing.size + this.#discarded.size > 0
    const hasMore =
      this.log.needsCompaction && this.log.compact(bytesMax >>> 2) > 0 && this.log.needsCompaction
    return this.largeValues.compact(bytesMax) || hasMore || isBusy
  }

  /** Bytes of the log that compaction would free. */
  get deadBytes(): number {
    return this.log.deadBytes
  }

  /** Compacts even if it is not needed. @returns the bytes that were visited or copied; 0: nothing can be gained */
  compact(bytesMax: number): number {
    return this.log.compact(bytesMax >>> 2) * 4
  }

  /** Releases the segments that are kept for reuse. */
  releaseIdle(): void {
    this.#pool.releaseIdle()
  }

  // Internals

  /** Removes about `entriesMax` entries. @returns whether the partition was empty then, and is freed */
  #drain(p: Partition, entriesMax: number): boolean {
    const entries: EntryIndex[] = []
    this.index.collect(p.directory, entries, entriesMax)
    for (const e of entries) this.remove(e)
    if (p.entries > 0) return false
    this.index.dropDirectory(p.directory)
    this.#indexBuilder.end(p)
    this.tags.free(p)
    this.catalog.freeSlot(p)
    return true
  }

  /** The monotonic time at which a linked entry expires. */
  #dueMs(e: EntryIndex): number {
    const { clock } = this.catalog.partitionOf(e)
    const dueMs = Math.ceil(this.table.expiresAtMs(e) - clock.offsetMs)
    return Math.min(EXPIRY_MS_MAX, Math.max(0, dueMs))
  }
}
