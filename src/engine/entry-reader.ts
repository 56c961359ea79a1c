/**
 * Reads an entry by its number: the fields in its log record and in the entry table, and whether the entry is visible.
 * Nothing here changes an entry. `Engine` extends `EntryReader`, so that a read is one call on one object.
 */

import type { ByteWriter } from '../kernel/bytes.ts'
import type { RoleTags } from '../kernel/role-tags.ts'
import type { Catalog } from './catalog.ts'
import type { EntryIndex, EntryTable } from './entry-table.ts'
import { admits, type EntryTags } from './entry-tags.ts'
import { Freshness } from './freshness.ts'
import type { LargeValue, LargeValues } from './large-value.ts'
import type { MemoryLog } from './memory-log.ts'
import type { Partition } from './partition.ts'
import {
  createdAtOf,
  FLAG_LARGE,
  graceOf,
  KEY_MASK,
  KEY_SHIFT,
  keyStart,
  largeIndexOf,
  RECORD_CODEC,
  RECORD_EPOCH,
  RECORD_LENGTHS,
  RECORD_SLOTS,
  recordWords,
  sameBytes,
  sequenceOf,
  tagCountOf,
  tagsStart,
  VALUE_MASK,
  valueStart,
} from './record.ts'
import { isClearedBy, type PendingClear } from './tag-invalidations.ts'

/**
 * The memory that an entry needs outside the log: its row in the entry table and its share of the key index. This
 * overhead counts towards the region's size limit.
 */
const ENTRY_OVERHEAD_BYTES = 24
/**
 * `toWallClockMs` rounds the clock offset to a multiple of this step. Without rounding, the reported times of an entry
 * would differ from one read to the next.
 */
const SHOWN_STEP_MS = 100

/** The data structures in which entries are stored. */
export interface EntryStorage {
  readonly table: EntryTable
  readonly log: MemoryLog
  readonly catalog: Catalog
  readonly largeValues: LargeValues
  readonly entryTags: EntryTags
}

export class EntryReader {
  readonly table: EntryTable
  readonly log: MemoryLog
  protected readonly catalog: Catalog
  protected readonly largeValues: LargeValues
  protected readonly entryTags: EntryTags
  /** Wall-clock time minus monotonic time, or NaN until `setWallClock` is called. */
  #wallOffsetMs: number = Number.NaN

  constructor(storage: EntryStorage) {
    this.table = storage.table
    this.log = storage.log
    this.catalog = storage.catalog
    this.largeValues = storage.largeValues
    this.entryTags = storage.entryTags
  }

  /** Sets the wall clock that `toWallClockMs` uses. Call this method regularly, because the wall clock may jump. */
  setWallClock(wallMs: number, monotonicMs: number): void {
    this.#wallOffsetMs = wallMs - monotonicMs
  }

  /**
   * Converts a time from the clock of the entry's partition to this node's wall clock, accurate to 50 ms. A time of 0
   * is returned unchanged.
   */
  toWallClockMs(e: EntryIndex, timeMs: number): number {
    if (timeMs === 0 || Number.isNaN(this.#wallOffsetMs)) return timeMs
    const { clock } = this.catalog.partitionOf(e)
    const steps = Math.round((this.#wallOffsetMs - clock.offsetMs) / SHOWN_STEP_MS)
    return Math.max(1, timeMs + steps * SHOWN_STEP_MS)
  }

  /**
   * Returns whether the entry is fresh, stale or gone. The result depends on its expiry, on invalidated tags, and on
   * clear operations that are still in progress.
   */
  freshness(e: EntryIndex, nowMs: number): Freshness {
    const expiresAtMs = this.table.expiresAtMs(e)
    if (expiresAtMs !== 0 && expiresAtMs <= nowMs) return Freshness.gone
    if (!this.catalog.mayBeStale) return Freshness.fresh
    const location = this.table.location(e)
    const words = this.log.wordsAt(location)
    const at = this.log.wordOf(location)
    const graceMs = graceOf(words, at)
    const { invalidations } = this.catalog.partitions[
      (words[at + RECORD_SLOTS] as number) >>> 16
    ] as Partition
    if (invalidations !== undefined) {
      for (const clear of invalidations.clears) if (this.isClearedBy(e, clear)) return Freshness.gone
      if (invalidations.pending.length > 0 && tagCountOf(words, at) > 0) {
        const endMs = this.entryTags.endMs(e, invalidations.pending, graceMs)
        if (endMs !== undefined) return endMs <= nowMs ? Freshness.gone : Freshness.stale
      }
    }
    return graceMs > 0 && expiresAtMs !== 0 && expiresAtMs - graceMs <= nowMs
      ? Freshness.stale
      : Freshness.fresh
  }

  isFresh(e: EntryIndex, nowMs: number): boolean {
    return this.freshness(e, nowMs) === Freshness.fresh
  }

  /** Returns whether the entry is hidden because a clear operation in progress is going to remove it. */
  isCleared(e: EntryIndex): boolean {
    return (
      this.catalog.partitionOf(e).invalidations?.clears.some((clear) => this.isClearedBy(e, clear)) === true
    )
  }

  /** Whether any entry was ever stored with access restricted to certain roles. */
  get hasReserved(): boolean {
    return this.entryTags.hasReserved
  }

  /** Whether a caller with these roles may see and change the entry. */
  admits(e: EntryIndex, roles: RoleTags): boolean {
    if (roles === undefined || !this.entryTags.hasReserved) return true
    const location = this.table.location(e)
    const words = this.log.wordsAt(location)
    const at = this.log.wordOf(location)
    if (tagCountOf(words, at) === 0) return true
    return admits(this.log.bytesAt(location), tagsStart(words, at), valueStart(words, at), roles)
  }

  codec(e: EntryIndex): number {
    return this.log.field(e, RECORD_CODEC) & 0xff
  }

  valueBytes(e: EntryIndex): number {
    const lengths = this.log.field(e, RECORD_LENGTHS)
    return lengths & FLAG_LARGE ? this.#largeOf(e).totalBytes : lengths & VALUE_MASK
  }

  /**
   * Returns the entry's large value, or undefined if the value is stored inline. Call `retain` on the result to keep
   * reading it after the entry changes.
   */
  largeValue(e: EntryIndex): LargeValue | undefined {
    return this.log.field(e, RECORD_LENGTHS) & FLAG_LARGE ? this.#largeOf(e) : undefined
  }

  /** Appends the entry's value to `writer`, whether the value is large or stored inline. */
  copyValue(e: EntryIndex, writer: ByteWriter): void {
    const location = this.table.location(e)
    const words = this.log.wordsAt(location)
    const at = this.log.wordOf(location)
    const lengths = words[at + RECORD_LENGTHS] as number
    if (lengths & FLAG_LARGE) {
      this.#largeOf(e).copy(writer)
      return
    }
    const start = valueStart(words, at)
    writer.raw(this.log.bytesAt(location), start, start + (lengths & VALUE_MASK))
  }

  compareValue(e: EntryIndex, bytes: Uint8Array, start: number, end: number): boolean {
    const location = this.table.location(e)
    const words = this.log.wordsAt(location)
    const at = this.log.wordOf(location)
    const lengths = words[at + RECORD_LENGTHS] as number
    if (lengths & FLAG_LARGE) return this.#largeOf(e).equals(bytes, start, end)
    if ((lengths & VALUE_MASK) !== end - start) return false
    return sameBytes(this.log.bytesAt(location), valueStart(words, at), bytes, start, end - start)
  }

  versionEpoch(e: EntryIndex): number {
    return this.log.field(e, RECORD_EPOCH)
  }

  versionSequence(e: EntryIndex): number {
    const location = this.table.location(e)
    return sequenceOf(this.log.wordsAt(location), this.log.wordOf(location))
  }

  /** Epoch of the version that the entry had when its value was written. */
  valueEpoch(e: EntryIndex): number {
    return this.table.valueEpoch(e) || this.versionEpoch(e)
  }

  valueSequence(e: EntryIndex): number {
    return this.table.valueEpoch(e) === 0 ? this.versionSequence(e) : this.table.valueSequence(e)
  }

  /** Whether the expiry changed since the value was written. */
  hasOlderValue(e: EntryIndex): boolean {
    return this.table.valueEpoch(e) !== 0
  }

  createdAtMs(e: EntryIndex): number {
    const location = this.table.location(e)
    return createdAtOf(this.log.wordsAt(location), this.log.wordOf(location))
  }

  /**
   * Returns the logical timestamp of the entry's write. Only tag invalidations with a higher timestamp affect the entry
   * (invalidation-stamps.ts).
   */
  stamp(e: EntryIndex): number {
    return this.table.stamp(e)
  }

  /** Returns the entry's expiry time, or 0 if the entry never expires. */
  expiresAtMs(e: EntryIndex): number {
    return this.table.expiresAtMs(e)
  }

  /** Returns the time to live that is recorded with the entry, or 0 if there is no record. */
  recordedTtlMs(e: EntryIndex): number {
    return this.table.ttlMs(e)
  }

  /** Returns the length of the grace period before expiry, in which the entry is stale, or 0 for no grace period. */
  graceMs(e: EntryIndex): number {
    const location = this.table.location(e)
    return graceOf(this.log.wordsAt(location), this.log.wordOf(location))
  }

  regionId(e: EntryIndex): number {
    return this.catalog.regionOf(e).id
  }

  /** Returns the cluster-wide number of the entry's partition. */
  partition(e: EntryIndex): number {
    return this.catalog.partitionOf(e).number
  }

  hash(e: EntryIndex): number {
    return this.table.hash(e)
  }

  keyBytes(e: EntryIndex): number {
    return (this.log.field(e, RECORD_LENGTHS) >>> KEY_SHIFT) & KEY_MASK
  }

  copyKey(e: EntryIndex, writer: ByteWriter): void {
    const location = this.table.location(e)
    const at = this.log.wordOf(location)
    const lengths = this.log.wordsAt(location)[at + RECORD_LENGTHS] as number
    const start = keyStart(at, lengths)
    writer.raw(this.log.bytesAt(location), start, start + ((lengths >>> KEY_SHIFT) & KEY_MASK))
  }

  tagCount(e: EntryIndex): number {
    return (this.log.field(e, RECORD_CODEC) >>> 8) & 0xff
  }

  tagsBytes(e: EntryIndex): number {
    return this.log.field(e, RECORD_CODEC) >>> 16
  }

  /** Returns the number of role tags, which restrict access to the entry and precede its other tags. */
  roleCount(e: EntryIndex): number {
    return this.entryTags.hasReserved ? this.entryTags.roles(e).count : 0
  }

  /** Appends the entry's encoded tags to `writer`, without the role tags that restrict access. */
  copyTagsWithoutRoles(e: EntryIndex, writer: ByteWriter): void {
    if (!this.entryTags.hasReserved) {
      this.copyTags(e, writer)
      return
    }
    const { start, end } = this.entryTags.roles(e)
    writer.raw(this.log.bytesAt(this.table.location(e)), start, end)
  }

  /** Appends all of the entry's encoded tags to `writer`, exactly as they were stored. */
  copyTags(e: EntryIndex, writer: ByteWriter): void {
    const location = this.table.location(e)
    const words = this.log.wordsAt(location)
    const at = this.log.wordOf(location)
    writer.raw(this.log.bytesAt(location), tagsStart(words, at), valueStart(words, at))
  }

  carries(e: EntryIndex, tag: Uint8Array): boolean {
    return this.entryTags.carries(e, this.regionId(e), tag)
  }

  /** Returns the bytes that the entry counts towards budgets: its record, its table row and any large-value blocks. */
  entryBytes(e: EntryIndex): number {
    const location = this.table.location(e)
    const words = this.log.wordsAt(location)
    const at = this.log.wordOf(location)
    return recordCost(this.largeValues, words, at)
  }

  /** Returns whether the given clear operation applies to the entry, and therefore hides it from reads. */
  isClearedBy(e: EntryIndex, clear: PendingClear): boolean {
    const location = this.table.location(e)
    const at = this.log.wordOf(location)
    const lengths = this.log.wordsAt(location)[at + RECORD_LENGTHS] as number
    const start = keyStart(at, lengths)
    const end = start + ((lengths >>> KEY_SHIFT) & KEY_MASK)
    return isClearedBy(clear, this.regionId(e), this.valueSequence(e), this.log.bytesAt(location), start, end)
  }

  hasPrefix(e: EntryIndex, prefix: Uint8Array, start: number, end: number): boolean {
    const location = this.table.location(e)
    const at = this.log.wordOf(location)
    const lengths = this.log.wordsAt(location)[at + RECORD_LENGTHS] as number
    if (((lengths >>> KEY_SHIFT) & KEY_MASK) < end - start) return false
    return sameBytes(this.log.bytesAt(location), keyStart(at, lengths), prefix, start, end - start)
  }

  #largeOf(e: EntryIndex): LargeValue {
    const location = this.table.location(e)
    return this.largeValues.at(largeIndexOf(this.log.wordsAt(location), this.log.wordOf(location)))
  }
}

/**
 * Returns an entry's size in bytes, as counted towards its region's size limit. The entry's log record starts at
 * `words[at]`.
 */
export function recordCost(largeValues: LargeValues, words: Uint32Array, at: number): number {
  const cost = recordWords(words, at) * 4 + ENTRY_OVERHEAD_BYTES
  if (!((words[at + RECORD_LENGTHS] as number) & FLAG_LARGE)) return cost
  return cost + largeValues.at(largeIndexOf(words, at)).heldBytes
}
