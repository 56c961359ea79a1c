/**
 * The storage engine of one node. The engine holds partitions of entries, finds entries by key, and tracks budgets and
 * expiry times. It knows no network, clock or cluster, and takes times as arguments. The layers above decide what to
 * store and what to remove: the engine never removes an entry by itself.
 *
 * - Keys and values are stored in a record log (memory-log), and the links between entries in typed arrays
 *   (entry-table, key-index). There is no JavaScript object per entry, so a million entries cost the garbage collector
 *   nothing.
 * - An entry is identified by a number. The number is valid until the entry is removed, and stays the same when the key
 *   gets a new value.
 * - In partitions for which this node is primary, entries are *linked*: they are in their region's eviction order and
 *   budget, and in the timing wheel. In follower partitions, entries are only stored. After a role change,
 *   `buildIndexes` links or unlinks the entries incrementally (index-builder.ts).
 * - This file handles regions, partitions, budgets and maintenance. entry-reader.ts reads entries and entry-writer.ts
 *   changes them. `tags` finds and invalidates entries by tag, and `clears` removes entries by key prefix.
 * - The work of each call is bounded by its arguments. `put` and `maintain` compact the log in small slices.
 * - A call that throws has changed nothing. OVERLOADED means that the memory limit would be exceeded, and INTERNAL
 *   means that the caller made a mistake.
 */

import { type HashKey, halfSipHash } from '../kernel/hash.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import { STEP_ENTRIES, VISITED_PER_STEP } from '../kernel/timing/work-scheduler.ts'
import { Catalog } from './catalog.ts'
import { Clears } from './clears.ts'
import type { EntryDraft } from './entry-draft.ts'
import { EntryReader } from './entry-reader.ts'
import { type EntryIndex, EntryTable, NIL, UNLINKED } from './entry-table.ts'
import { EntryTags } from './entry-tags.ts'
import { EntryWriter, type RemovalReason } from './entry-writer.ts'
import type { EvictionPolicyName } from './eviction/policy.ts'
import { evictUnled } from './eviction/unled-entries.ts'
import { UseTimes } from './eviction/use-times.ts'
import { IndexBuilder } from './index-builder.ts'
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

/** The value that look-ups return when they find no entry. */
export const NO_ENTRY = -1

const SEGMENT_BYTES_MIN = 128 * 1024
/** A discarded partition with at most this many entries is freed immediately instead of incrementally. */
const DISCARDED_AT_ONCE = 32

export interface EngineOptions {
  /** The secret for hashing keys. All nodes of a cluster use the same secret, so that their digests can be compared. */
  readonly hashKey: HashKey
  /** The node's memory account. The engine checks it before allocating, and reports its usage under 'engine'. */
  readonly memory: MemoryAccount
  /** The size of a log segment, which must be a power of two and at least 128 KiB. The default is 1 MiB. */
  readonly segmentBytes?: number
  /** Called when `buildIndexes` has work to do, so that the engine's owner can schedule it. */
  readonly buildIndexesSoon?: () => void
  readonly brokenRules?: BrokenRules | undefined
}

export interface EngineStats {
  readonly entries: number
  /** The size of the records of live entries, excluding large values. */
  readonly liveBytes: number
  /** The size of the segments that the record log uses. */
  readonly logBytes: number
  /** The size of the empty segments that are kept for reuse. */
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
  readonly uses: UseTimes
  readonly #hashKey: HashKey
  readonly #pool: SegmentPool
  readonly #indexBuilder: IndexBuilder
  readonly #writer: EntryWriter
  readonly #buildIndexesSoon: (() => void) | undefined
  /** The discarded partitions whose entries `maintain` has yet to remove. */
  readonly #discarded: Set<Partition> = new Set()
  readonly #regionParts: RegionParts
  /** The regions whose eviction policy is being changed. */
  readonly #changing: Set<Region> = new Set()
  /** Whether a primary may record the time to live of entries. The flag is false until all nodes support that. */
  recordsTtls = false
  /**
   * The size of a large value that is waiting for the node to free memory. The field is reset to 0 once a value of that
   * size is allocated.
   */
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
    this.uses = new UseTimes(this, catalog, index, memory)
    const indexBuilder = new IndexBuilder({
      table,
      index,
      wheel,
      tags: entryTags,
      catalog,
      reader: this,
      uses: this.uses,
    })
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
      uses: this.uses,
      usedMs: (e) => this.uses.lastMs(e) - catalog.partitionOf(e).clock.offsetMs,
      writtenMs: (e) => this.createdAtMs(e) - catalog.partitionOf(e).clock.offsetMs,
    }
  }

  // The following methods manage regions and partitions.

  /** Adds an empty region. With `isPinned`, the region's entries are never evicted to make room for other entries. */
  addRegion(
    regionId: number,
    options: { readonly policy: EvictionPolicyName; readonly isPinned?: boolean },
  ): void {
    this.catalog.addRegion(
      regionId,
      (slot) => new Region(regionId, slot, this.#regionParts, options.policy, options.isPinned),
    )
  }

  /**
   * Changes the region's eviction policy. The entries are kept, and `maintain` moves them to the new policy
   * incrementally.
   */
  setPolicy(regionId: number, policy: EvictionPolicyName): void {
    const region = this.catalog.region(regionId)
    if (region.wantPolicy(policy)) this.#changing.add(region)
  }

  /**
   * Limits the size of key plus value for entries stored from now on. Storing a larger entry makes `overBudget` true,
   * and that entry is the next to be evicted. A limit of 0 means no limit.
   */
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

  /** Returns the number of the region's entries in one partition, whether this node is its primary or a follower. */
  regionEntries(partition: number, regionId: number): number {
    return this.catalog.region(regionId).storedEntries(this.catalog.partition(partition).slot)
  }

  /**
   * Sets this node's share of the region's size limits. The budget covers the entries for which this node is primary. A
   * value of 0 means no limit.
   */
  setBudget(regionId: number, bytes: number, entries: number): void {
    const region = this.catalog.region(regionId)
    const wasBudgeted = region.isBudgeted
    region.budgetBytes = bytes
    region.budgetEntries = entries
    if (region.isBudgeted === wasBudgeted) return
    for (const p of this.catalog.partitions)
      if (p !== undefined) p.budgetedBytes += (wasBudgeted ? -1 : 1) * region.storedBytes(p.slot)
  }

  /** Creates an empty replica of the partition, with this node as a follower. @throws CacheError OVERLOADED */
  addPartition(partition: number): void {
    this.catalog.addPartition(partition, this.index)
  }

  hasPartition(partition: number): boolean {
    return this.catalog.findPartition(partition) !== undefined
  }

  /**
   * Removes about `entriesMax` entries, and removes the partition once it is empty. Call this method repeatedly until
   * it returns true.
   */
  dropPartition(partition: number, entriesMax: number = Number.POSITIVE_INFINITY): boolean {
    const p = this.catalog.partition(partition)
    if (!this.#drain(p, entriesMax)) return false
    this.entryTags.filters.set(partition, undefined)
    this.catalog.unregisterPartition(p)
    return true
  }

  /** Unregisters the partition immediately, so that it can be added again. `maintain` frees its entries later. */
  discardPartition(partition: number): void {
    const p = this.catalog.partition(partition)
    this.setPrimary(partition, false)
    p.watchers = undefined
    this.entryTags.filters.set(partition, undefined)
    this.catalog.unregisterPartition(p)
    if (p.entries <= DISCARDED_AT_ONCE) this.#drain(p, Number.POSITIVE_INFINITY)
    else this.#discarded.add(p)
  }

  isPrimary(partition: number): boolean {
    return this.catalog.partition(partition).primary
  }

  /**
   * Sets whether this node is the partition's primary. The entries start or stop counting towards the budgets
   * immediately, and `buildIndexes` updates the indexes later.
   */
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

  /**
   * Runs one bounded step of updating the eviction, expiry and tag indexes. These indexes cover only the partitions of
   * which this node is primary, so they must be updated whenever the node gains or loses that role.
   * @returns whether work remains
   */
  buildIndexes(): boolean {
    return this.#indexBuilder.proceed()
  }

  /**
   * Returns the clock by which the partition's entries expire. The clock's offset from monotonic time must not change
   * while this node is primary.
   */
  clock(partition: number): PartitionClock {
    return this.catalog.partition(partition).clock
  }

  // The following methods look up entries.

  /** Returns the hash of a key, which `find` and `put` need and which selects the key's digest bucket. */
  hashKey(regionId: number, bytes: Uint8Array, start: number, end: number): number {
    return halfSipHash(this.#hashKey, regionId, bytes, start, end)
  }

  /** Returns the hash by which `tags.mayHave` and `invalidationStamps` identify a tag. */
  hashTag(regionId: number, bytes: Uint8Array, start: number, end: number): number {
    return this.entryTags.hash(regionId, bytes, start, end)
  }

  /** Returns the entry with exactly this key, even if it has expired, or NO_ENTRY if there is no such entry. */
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

  /**
   * Reports a read of the entry to the eviction policy. Does nothing if the policy does not track the entry, as on a
   * follower.
   */
  touch(e: EntryIndex): void {
    const slots = this.log.field(e, RECORD_SLOTS)
    const p = this.catalog.partitions[slots >>> 16] as Partition
    const region = this.catalog.regions[slots & 0xffff] as Region
    if (!p.primary || region.isPinned) return
    if (this.table.next(e) !== UNLINKED) region.policy.touched(e)
  }

  // The following methods write and remove entries.

  /**
   * Stores the entry that `draft` describes. An existing entry with the same key is overwritten and keeps its entry
   * number.
   * @throws CacheError OVERLOADED if there is not enough memory, in which case nothing has changed
   */
  put(draft: EntryDraft): EntryIndex {
    return this.#writer.put(draft)
  }

  /**
   * Changes the entry's expiry time and version. An `expiresAtMs` of 0 means that the entry never expires.
   * @param ttlMs the time to live that is recorded with the entry, or 0 for no record
   * @throws CacheError OVERLOADED
   */
  setExpiry(
    e: EntryIndex,
    expiresAtMs: number,
    versionEpoch: number,
    versionSequence: number,
    ttlMs = 0,
  ): void {
    this.#writer.setExpiry(e, expiresAtMs, versionEpoch, versionSequence, ttlMs)
  }

  remove(e: EntryIndex, reason?: RemovalReason): void {
    this.#writer.remove(e, reason)
  }

  /**
   * Allocates a value larger than INLINE_VALUE_BYTES_MAX. The caller owns one reference to the value.
   * @throws CacheError OVERLOADED
   */
  newLargeValue(totalBytes: number): LargeValue {
    invariant(totalBytes > INLINE_VALUE_BYTES_MAX, `a large value of ${totalBytes} bytes`)
    const value = this.largeValues.create(totalBytes)
    if (totalBytes >= this.awaitedValueBytes) this.awaitedValueBytes = 0
    return value
  }

  // The following methods handle budgets, eviction and expiry.

  overBudget(regionId: number): boolean {
    return this.catalog.region(regionId).overBudget
  }

  /** Returns the used share of the region's budget, which is 0 without a budget. */
  budgetShare(regionId: number): number {
    return this.catalog.region(regionId).budgetShare
  }

  /** Returns whether the region holds an entry that exceeds its limit for entries. That entry is the next victim. */
  hasOversized(regionId: number): boolean {
    return this.catalog.region(regionId).hasOversized
  }

  /**
   * Returns the entry that the region's policy would evict next, or NO_ENTRY. The caller must remove the entry.
   * @param partitions the partitions that must shrink, by default all partitions. This is only a hint, and the entry
   * may belong to another partition.
   */
  victim(regionId: number, partitions?: ReadonlySet<number>): EntryIndex {
    const helps = partitions && ((e: EntryIndex): boolean => partitions.has(this.partition(e)))
    const e = this.#indexBuilder.victim(this.catalog.region(regionId), helps)
    return e === NIL ? NO_ENTRY : e
  }

  /**
   * Evicts this many bytes from partitions of which no node is primary yet (eviction/unled-entries.ts).
   * @param nowMs monotonic time
   */
  evictUnled(
    partitions: readonly number[],
    bytes: number,
    nowMs: number,
    onEvicted: () => void,
  ): Generator<void> {
    return evictUnled(this, this.catalog, partitions, bytes, nowMs, onEvicted)
  }

  /** Returns the entries that the region's eviction policy tracks. */
  linkedEntries(regionId: number): Iterable<EntryIndex> {
    return this.catalog.region(regionId).policy.entries()
  }

  /** Returns the entries of a pinned (never evicted) region in one partition, on a primary or a follower. */
  pinnedEntries(partition: number, regionId: number): Iterable<EntryIndex> {
    const region = this.catalog.region(regionId)
    const { slot } = this.catalog.partition(partition)
    return region.storedEntries(slot) === 0 ? [] : region.pinned(slot)
  }

  /**
   * Returns the id of the largest evictable region that `isWanted` accepts, or undefined if all such regions are empty.
   * Only the bytes in this node's primary partitions count.
   * @param isBudgeted true to consider only regions with a size limit, and false to consider only regions without one
   */
  fullestRegion(isBudgeted: boolean, isWanted: (regionId: number) => boolean): number | undefined {
    let fullest: Region | undefined
    for (const region of this.catalog.regions) {
      if (region.isPinned || region.entries === 0 || region.isBudgeted !== isBudgeted) continue
      if ((fullest === undefined || region.bytes > fullest.bytes) && isWanted(region.id)) fullest = region
    }
    return fullest?.id
  }

  /**
   * Calls `onDue` once for each of up to `limit` expired entries of primary partitions. The callback must remove the
   * entry or set a new expiry time.
   * @param nowMs monotonic time
   * @returns the number of entries. `isExpiryBehind` shows whether more entries may be due.
   */
  expireDue(nowMs: number, limit: number, onDue: (e: EntryIndex) => void): number {
    if (this.#indexBuilder.isIdle) return this.wheel.advance(nowMs, limit, onDue)
    return this.wheel.advance(nowMs, limit, (e) => {
      if (!this.catalog.partitionOf(e).primary) return
      if (this.#dueMs(e) <= nowMs) onDue(e)
      else this.wheel.schedule(e)
    })
  }

  /** Returns whether another call of `expireDue` at `nowMs` may find more expired entries. */
  isExpiryBehind(nowMs: number): boolean {
    return this.wheel.isBehind(nowMs)
  }

  // The following methods enumerate entries and report statistics.

  /**
   * Returns the partition's digest: 64 buckets of two words. The array changes with the entries, so a caller that needs
   * a snapshot must copy it.
   */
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
   * Collects the next batch of a partition's entries, for a scan in the order of key hashes. `into` receives the
   * entries from `hash` to the end of one index page, or to `endHash` if that comes first.
   * @returns the hash at which the scan continues, or 2^32 after the last page
   */
  collectFrom(partition: number, hash: number, into: EntryIndex[], endHash?: number): number {
    return this.index.collectFrom(this.catalog.partition(partition).directory, hash, into, endHash)
  }

  /** Returns the partition's entries whose keys have exactly this hash. */
  withHash(partition: number, hash: number): EntryIndex[] {
    return this.index.withHash(this.catalog.partition(partition).directory, hash)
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

  /** Returns whether the engine has held the partition continuously since `watch` was called with this watcher. */
  isWatchedBy(partition: number, watcher: PartitionWatcher): boolean {
    return this.catalog.findPartition(partition)?.watchers?.includes(watcher) === true
  }

  /** Number of entries in one partition. */
  entries(partition: number): number {
    return this.catalog.partition(partition).entries
  }

  /** Returns the size of one partition's entries, measured in the same way as for region budgets. */
  partitionBytes(partition: number): number {
    return this.catalog.partition(partition).bytes
  }

  /** Returns the part of `partitionBytes` that belongs to regions that have a budget or are never evicted. */
  budgetedBytes(partition: number): number {
    return this.catalog.partition(partition).budgetedBytes
  }

  /** The sum of `partitionBytes` over all partitions. */
  get entriesBytes(): number {
    return this.#writer.entriesBytes
  }

  /** The allocated memory that new entries can use, immediately or after compaction. */
  get reusableBytes(): number {
    return (
      this.log.unusedBytes + this.#pool.idleCount * this.#pool.segmentBytes + this.largeValues.reusableBytes
    )
  }

  /** Returns the numbers of the partitions that this engine holds. */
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

  /**
   * The memory of all parts of the engine, recomputed for tests. The sum must equal the amount that the engine has
   * reported to the memory account.
   */
  get allocatedBytes(): number {
    const { logBytes, idleBytes, columnBytes, indexBytes, largeBytes } = this.stats
    let bytes = logBytes + this.log.reservedBytes + idleBytes + largeBytes + this.largeValues.reusableBytes
    bytes += columnBytes + indexBytes + this.invalidationStamps.bytes
    for (const { policy } of this.catalog.regions) bytes += policy.heldBytes ?? 0
    for (const p of this.catalog.partitions)
      bytes += (p?.tags?.bytes ?? 0) + (p?.tagFilter?.bytes ?? 0) + (p?.invalidations?.bytes ?? 0)
    return bytes
  }

  /** Releases memory that has been unused for a while. Call this method every 50 ms. */
  trim(): void {
    this.#pool.trim()
    this.table.trim()
    this.index.trim()
  }

  /**
   * Does a bounded amount of background work. Compaction copies about `bytesMax` bytes. Policy changes, the freeing of
   * discarded partitions and the rebuilding of tag filters each advance by one step.
   * @returns whether work remains
   */
  maintain(bytesMax: number): boolean {
    for (const region of this.#changing) {
      if (!region.changePolicy(VISITED_PER_STEP)) this.#changing.delete(region)
      break
    }
    let left = STEP_ENTRIES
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

  /**
   * Compacts the log even if compaction is not due.
   * @returns the number of bytes visited or copied, or 0 if compaction cannot free anything
   */
  compact(bytesMax: number): number {
    return this.log.compact(bytesMax >>> 2) * 4
  }

  /** Releases the segments that are kept for reuse. */
  releaseIdle(): void {
    this.#pool.releaseIdle()
  }

  // The following methods are private helpers.

  /** Removes about `entriesMax` entries, and frees the partition if it is then empty. Returns whether it was freed. */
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

  /** Returns the monotonic time at which an entry of a primary partition expires. */
  #dueMs(e: EntryIndex): number {
    const { clock } = this.catalog.partitionOf(e)
    const dueMs = Math.ceil(this.table.expiresAtMs(e) - clock.offsetMs)
    return Math.min(EXPIRY_MS_MAX, Math.max(0, dueMs))
  }
}
