/**
 * Stores, changes and removes entries, and updates the structures that depend on them: the key index, the digest, the
 * sizes of partitions and regions, the eviction order, the timing wheel and the tags.
 *
 * Memory is reserved before anything changes, so a call that throws has changed nothing.
 */

import type { Catalog } from './catalog.ts'
import { toggleDigest } from './digest.ts'
import type { EntryDraft } from './entry-draft.ts'
import { type EntryStorage, recordCost } from './entry-reader.ts'
import { type EntryIndex, type EntryTable, NIL } from './entry-table.ts'
import { beginsWithRole, type EntryTags } from './entry-tags.ts'
import type { IndexBuilder } from './index-builder.ts'
import type { InvalidationStamps } from './invalidation-stamps.ts'
import { invariant } from './invariant.ts'
import type { KeyIndex } from './key-index.ts'
import { INLINE_VALUE_BYTES_MAX, type LargeValues } from './large-value.ts'
import type { MemoryLog } from './memory-log.ts'
import type { Partition } from './partition.ts'
import type { PartitionTags } from './partition-tags.ts'
import {
  FLAG_LARGE,
  KEY_MASK,
  largeIndexOf,
  RECORD_CREATED,
  RECORD_ENTRY,
  RECORD_EPOCH,
  RECORD_HIGHS,
  RECORD_LENGTHS,
  RECORD_SEQUENCE,
  RECORD_SLOTS,
  recordWords,
  sequenceOf,
  TWO_32,
  tagCountOf,
  wordsFor,
  writeRecord,
} from './record.ts'
import type { Region } from './region.ts'
import { EXPIRY_MS_MAX, type TimingWheel } from './timing-wheel.ts'

const KEY_BYTES_MAX = KEY_MASK

/** The reason for removing an entry, which is used only for statistics. */
export const RemovalReason = { deleted: 0, evicted: 1, expired: 2 } as const
export type RemovalReason = (typeof RemovalReason)[keyof typeof RemovalReason]

export interface EntryWriterParts extends EntryStorage {
  readonly index: KeyIndex
  readonly wheel: TimingWheel
  readonly indexBuilder: IndexBuilder
  readonly invalidationStamps: InvalidationStamps
  readonly tags: PartitionTags
}

export class EntryWriter {
  /** The total size of all entries, measured in the same way as for region budgets. */
  entriesBytes = 0
  readonly #table: EntryTable
  readonly #log: MemoryLog
  readonly #catalog: Catalog
  readonly #largeValues: LargeValues
  readonly #entryTags: EntryTags
  readonly #index: KeyIndex
  readonly #wheel: TimingWheel
  readonly #indexBuilder: IndexBuilder
  readonly #invalidationStamps: InvalidationStamps
  readonly #tags: PartitionTags

  constructor(parts: EntryWriterParts) {
    this.#table = parts.table
    this.#log = parts.log
    this.#catalog = parts.catalog
    this.#largeValues = parts.largeValues
    this.#entryTags = parts.entryTags
    this.#index = parts.index
    this.#wheel = parts.wheel
    this.#indexBuilder = parts.indexBuilder
    this.#invalidationStamps = parts.invalidationStamps
    this.#tags = parts.tags
  }

  put(draft: EntryDraft): EntryIndex {
    const region = this.#catalog.region(draft.regionId)
    const p = this.#catalog.partition(draft.partition)
    const { hash, large } = draft
    const keyBytes = draft.keyEnd - draft.keyStart
    const tagsBytes = draft.tagsEnd - draft.tagsStart
    const valueBytes = large === undefined ? draft.valueEnd - draft.valueStart : 4
    invariant(keyBytes > 0 && keyBytes <= KEY_BYTES_MAX, 'a key of this length can not be stored')
    invariant(
      valueBytes >= 0 && valueBytes <= INLINE_VALUE_BYTES_MAX,
      'a large value was given as a small one',
    )
    invariant(large === undefined || large.complete, 'an incomplete large value')
    invariant(tagsBytes >= 0 && tagsBytes <= 0xffff && draft.tagCount <= 0xff, 'too many tags')
    invariant(draft.expiresAtMs >= 0 && draft.expiresAtMs <= EXPIRY_MS_MAX, 'an expiry out of range')
    if (draft.graceMs !== 0) this.#catalog.mayBeStale = true
    if (draft.tagCount > 0 && !this.#entryTags.hasReserved)
      this.#entryTags.hasReserved = beginsWithRole(draft.tags, draft.tagsStart)
    const words = wordsFor(draft.graceMs !== 0, keyBytes, tagsBytes, valueBytes)

    let e = this.#index.find(p.directory, hash, region.slot, draft.key, draft.keyStart, draft.keyEnd)
    this.#log.prepare(words)
    if (e === NIL) {
      this.#table.reserve()
      this.#index.reserve(p.directory, hash)
    }
    const row = e === NIL ? this.#table.nextEntry : e
    if (draft.expiresAtMs !== 0) this.#table.reserveExpiry(row)
    if (draft.ttlMs !== 0) this.#table.reserveTtl(row)
    if (draft.valueEpoch !== 0) this.#table.reserveValueVersion(row)
    if (draft.stamp !== 0) this.#table.reserveStamp(row)
    // Retain the new large value before the old value is released, because both may be the same object.
    large?.retain()
    // The time of last use counts from the creation time, which updates such as an increment keep.
    if (e === NIL || this.#log.field(e, RECORD_CREATED) !== draft.createdAtMs >>> 0)
      this.#table.setLastUse(row, 0)
    if (e === NIL) {
      e = this.#table.add(hash, this.#log.append(words))
      this.#index.add(p.directory, hash, e)
      p.entries++
      if (region.isPinned) region.pinned(p.slot).append(e)
    } else this.#replace(p, region, e, words)
    const location = this.#table.location(e)
    const record = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    const largeIndex = large === undefined ? 0 : this.#largeValues.store(large)
    writeRecord(draft, record, this.#log.bytesAt(location), at, e, region.slot | (p.slot << 16), largeIndex)
    const cost = recordCost(this.#largeValues, record, at)
    toggle(p, hash, record, at)
    this.#count(p, region, cost)
    this.#table.setExpiresAtMs(e, draft.expiresAtMs)
    this.#table.setTtlMs(e, draft.ttlMs)
    this.#table.setValueVersion(e, draft.valueEpoch, draft.valueSequence)
    this.#table.setStamp(e, draft.stamp)
    this.#invalidationStamps.observeStamp(draft.stamp)
    if (p.primary) {
      this.#link(region, e, cost)
      if (region.entryBytesMax > 0 && keyBytes + (large?.totalBytes ?? valueBytes) > region.entryBytesMax)
        region.refuse(e)
    }
    if (draft.tagCount > 0 && this.#entryTags.add(p, e).isFull) this.#tags.renewSoon(p)
    this.#log.compactAfterAppend(words)
    return e
  }

  setExpiry(
    e: EntryIndex,
    expiresAtMs: number,
    versionEpoch: number,
    versionSequence: number,
    ttlMs: number,
  ): void {
    invariant(expiresAtMs >= 0 && expiresAtMs <= EXPIRY_MS_MAX, 'an expiry out of range')
    const location = this.#table.location(e)
    const words = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    if (expiresAtMs !== 0) this.#table.reserveExpiry(e)
    if (ttlMs !== 0) this.#table.reserveTtl(e)
    if (this.#table.valueEpoch(e) === 0) {
      this.#table.reserveValueVersion(e)
      this.#table.setValueVersion(e, words[at + RECORD_EPOCH] as number, sequenceOf(words, at))
    }
    const p = this.#catalog.partitions[(words[at + RECORD_SLOTS] as number) >>> 16] as Partition
    const hash = this.#table.hash(e)
    toggle(p, hash, words, at)
    words[at + RECORD_EPOCH] = versionEpoch
    words[at + RECORD_SEQUENCE] = versionSequence
    words[at + RECORD_HIGHS] =
      ((words[at + RECORD_HIGHS] as number) & 0xffff_0000) | Math.floor(versionSequence / TWO_32)
    toggle(p, hash, words, at)
    this.#wheel.cancel(e)
    this.#table.setExpiresAtMs(e, expiresAtMs)
    this.#table.setTtlMs(e, ttlMs)
    if (p.primary && expiresAtMs !== 0) this.#wheel.schedule(e)
  }

  remove(e: EntryIndex, reason: RemovalReason = RemovalReason.deleted): void {
    const location = this.#table.location(e)
    const words = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    invariant(
      words !== undefined && words[at + RECORD_ENTRY] === e,
      'removal of an entry that does not exist',
    )
    const slots = words[at + RECORD_SLOTS] as number
    const p = this.#catalog.partitions[slots >>> 16] as Partition
    const region = this.#catalog.regions[slots & 0xffff] as Region
    const hash = this.#table.hash(e)
    this.#forget(p, region, e, hash, words, at)
    this.#index.remove(p.directory, hash, e)
    p.entries--
    if (region.isPinned) region.pinned(p.slot).remove(e)
    const count = recordWords(words, at)
    this.#releaseLarge(words, at)
    this.#table.remove(e)
    this.#log.release(location, count)
    if (reason === RemovalReason.evicted) region.evicted++
    else if (reason === RemovalReason.expired) region.expired++
  }

  #releaseLarge(words: Uint32Array, at: number): void {
    if ((words[at + RECORD_LENGTHS] as number) & FLAG_LARGE)
      this.#largeValues.release(largeIndexOf(words, at))
  }

  /**
   * Prepares entry `e` for a new value. Subtracts the old value from all statistics, and provides `count` words of log
   * space for the new value.
   */
  #replace(p: Partition, region: Region, e: EntryIndex, count: number): void {
    const location = this.#table.location(e)
    const words = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    this.#forget(p, region, e, this.#table.hash(e), words, at)
    this.#releaseLarge(words, at)
    // A record of the same size is overwritten in place, which leaves no garbage.
    const old = recordWords(words, at)
    if (old === count) return
    this.#table.setLocation(e, this.#log.append(count))
    this.#log.release(location, old)
  }

  #count(p: Partition, region: Region, bytes: number): void {
    this.entriesBytes += bytes
    p.bytes += bytes
    if (region.isBudgeted) p.budgetedBytes += bytes
    region.stored(p.slot, bytes)
  }

  /**
   * Removes an entry from its partition's statistics, the eviction order and the timing wheel. The entry's record,
   * which starts at word `at`, is not freed.
   */
  #forget(p: Partition, region: Region, e: EntryIndex, hash: number, words: Uint32Array, at: number): void {
    const cost = recordCost(this.#largeValues, words, at)
    toggle(p, hash, words, at)
    this.#count(p, region, -cost)
    if (p.tagFilter !== undefined) this.#entryTags.removed(p, tagCountOf(words, at))
    if (p.primary) region.count(-1, -cost)
    if (p.primary || !this.#indexBuilder.isIdle) this.#indexBuilder.unlink(region, e)
  }

  #link(region: Region, e: EntryIndex, cost: number): void {
    if (!region.isPinned) {
      this.#table.setNext(e, NIL)
      region.policy.inserted(e)
    }
    region.count(1, cost)
    if (this.#table.expiresAtMs(e) !== 0) this.#wheel.schedule(e)
  }
}

/**
 * XORs an entry into its partition's digest, which adds the entry or removes it again. The entry's log record starts at
 * `words[at]`.
 */
function toggle(p: Partition, hash: number, words: Uint32Array, at: number): void {
  toggleDigest(
    p.digest,
    hash,
    words[at + RECORD_EPOCH] as number,
    words[at + RECORD_SEQUENCE] as number,
    (words[at + RECORD_HIGHS] as number) & 0xffff,
  )
  // Notify the partition's watchers here, because every change to an entry passes through this digest update.
  if (p.watchers !== undefined) for (const watcher of p.watchers) watcher.changed(hash)
}
