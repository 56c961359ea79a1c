/**
 * Reads the tags of entries from their records, and maintains the tag filter and tag index of each partition.
 *
 * In a record, each tag is encoded as a varint length followed by the tag's bytes.
 */

import { type HashKey, halfSipHash } from '../kernel/hash.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { ROLE_TAG } from '../kernel/role-tags.ts'
import { VISITED_PER_STEP } from '../kernel/timing/work-scheduler.ts'
import type { Catalog } from './catalog.ts'
import { type EntryIndex, type EntryTable, NO_LOCATION } from './entry-table.ts'
import type { MemoryLog } from './memory-log.ts'
import type { Partition } from './partition.ts'
import { RECORD_SLOTS, sameBytes, sequenceOf, tagCountOf, tagsStart, valueStart } from './record.ts'
import type { Region } from './region.ts'
import { TagFilter, TagFilters } from './tag-filter.ts'
import { hashBits, MergeSpace, TAGGED_END, TagIndex } from './tag-index.ts'
import type { PendingInvalidation } from './tag-invalidations.ts'

/** A bit that is set in the region id when hashing a tag, so that tag hashes are independent of key hashes. */
const TAG_SPACE = 0x8000_0000

export interface TaggedPage {
  readonly entries: readonly EntryIndex[]
  /**
   * The cursor of the next page, or undefined after the last page. If the `limit` argument cut this page short, the
   * cursor does not advance, so the next call searches the same page again.
   */
  readonly next: number | undefined
  /** The number of entries that were examined. */
  readonly work: number
}

export class EntryTags {
  readonly filters: TagFilters = new TagFilters()
  /** Whether any entry was ever stored with access restricted to certain roles. */
  hasReserved = false
  readonly #table: EntryTable
  readonly #log: MemoryLog
  readonly #memory: MemoryAccount
  readonly #hashKey: HashKey
  readonly #catalog: Catalog
  readonly #mergeSpace = new MergeSpace()

  constructor(table: EntryTable, log: MemoryLog, memory: MemoryAccount, hashKey: HashKey, catalog: Catalog) {
    this.#table = table
    this.#log = log
    this.#memory = memory
    this.#hashKey = hashKey
    this.#catalog = catalog
  }

  /** Returns the hash of a tag, which is never 0. */
  hash(regionId: number, tag: Uint8Array, start: number, end: number): number {
    return halfSipHash(this.#hashKey, (regionId | TAG_SPACE) >>> 0, tag, start, end) || 1
  }

  /** Adds the tags of a newly stored entry to the partition's tag filter and, on a primary, to its tag index. */
  add(p: Partition, e: EntryIndex): TagFilter {
    if (p.tagFilter === undefined) {
      p.tagFilter = new TagFilter(this.#memory)
      this.filters.set(p.number, p.tagFilter)
    }
    const filter = p.tagFilter
    const index = p.primary ? this.#indexOf(p) : undefined
    this.forEachHash(e, (hash) => {
      filter.add(hash)
      index?.add(hash, e)
    })
    return filter
  }

  /** Updates the counts of the tag filter and tag index when an entry with `tagCount` tags is removed or replaced. */
  removed(p: Partition, tagCount: number): void {
    if (p.tagFilter !== undefined) p.tagFilter.pairs -= tagCount
    p.tags?.removed(tagCount)
  }

  /** Adds an existing entry to the partition's tag index after this node has become primary. */
  index(p: Partition, e: EntryIndex): void {
    if (p.tagFilter !== undefined) this.forEachHash(e, (hash) => this.#indexOf(p).add(hash, e))
  }

  forEachHash(e: EntryIndex, visit: (tagHash: number) => void): void {
    const location = this.#table.location(e)
    const words = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    if (tagCountOf(words, at) === 0) return
    const bytes = this.#log.bytesAt(location)
    const regionId = this.#regionId(words, at)
    forEachTag(bytes, tagsStart(words, at), valueStart(words, at), (start, end) => {
      visit(this.hash(regionId, bytes, start, end))
      return false
    })
  }

  /**
   * Returns one page of the entries that carry the tag, from the partition's tag index and without duplicates. A page
   * without a `limit` is one step of long work. With a `limit`, the search goes further to find that many entries.
   */
  find(p: Partition, regionId: number, tag: Uint8Array, from: number, limit: number): TaggedPage {
    const found = new Set<EntryIndex>()
    let work = 1
    const sortedMax = Number.isFinite(limit) ? Number.POSITIVE_INFINITY : VISITED_PER_STEP
    const next = p.tags?.some(this.hash(regionId, tag, 0, tag.length), from, sortedMax, (e) => {
      work++
      if (this.holds(p, e) && this.carries(e, regionId, tag)) found.add(e)
      return found.size >= limit
    })
    return { entries: [...found], next: next === TAGGED_END ? undefined : next, work }
  }

  carries(e: EntryIndex, regionId: number, tag: Uint8Array): boolean {
    const location = this.#table.location(e)
    const words = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    if (this.#regionId(words, at) !== regionId) return false
    const bytes = this.#log.bytesAt(location)
    return carriesTag(bytes, tagsStart(words, at), valueStart(words, at), tag)
  }

  /** Returns whether the entry still exists and belongs to partition `p`. */
  holds(p: Partition, e: EntryIndex): boolean {
    const location = this.#table.location(e)
    if (location === NO_LOCATION) return false
    const words = this.#log.wordsAt(location)
    return (words[this.#log.wordOf(location) + RECORD_SLOTS] as number) >>> 16 === p.slot
  }

  /**
   * Returns the number of the entry's role tags, which restrict access to the entry. `start` and `end` give the byte
   * range of the ordinary tags, which follow the role tags.
   */
  roles(e: EntryIndex): { readonly count: number; readonly start: number; readonly end: number } {
    const location = this.#table.location(e)
    const words = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    const bytes = this.#log.bytesAt(location)
    const end = valueStart(words, at)
    let count = 0
    let start = tagsStart(words, at)
    forEachTag(bytes, start, end, (tagStart, tagEnd) => {
      if (tagEnd === tagStart || bytes[tagStart] !== ROLE_TAG) return true
      count++
      start = tagEnd
      return false
    })
    return { count, start, end }
  }

  /**
   * Returns the time at which the entry becomes unreadable because one of its tags was invalidated. Returns 0 if that
   * happens immediately, and undefined if no pending invalidation affects the entry.
   */
  endMs(e: EntryIndex, pending: readonly PendingInvalidation[], graceMs: number): number | undefined {
    const location = this.#table.location(e)
    const sequence = sequenceOf(this.#log.wordsAt(location), this.#log.wordOf(location))
    let endMs: number | undefined
    for (const one of pending) {
      if (one.sequence <= sequence || !this.carries(e, one.regionId, one.tag)) continue
      const longestMs = Math.min(graceMs, one.graceMaxMs)
      const oneEndMs = longestMs === 0 ? 0 : one.timeMs + longestMs
      if (endMs === undefined || oneEndMs < endMs) endMs = oneEndMs
    }
    return endMs
  }

  #regionId(words: Uint32Array, at: number): number {
    return (this.#catalog.regions[(words[at + RECORD_SLOTS] as number) & 0xffff] as Region).id
  }

  #indexOf(p: Partition): TagIndex {
    p.tags ??= new TagIndex(this.#memory, this.#mergeSpace, (e, bits) => this.#carriesHash(p, e, bits))
    return p.tags
  }

  #carriesHash(p: Partition, e: EntryIndex, bits: number): boolean {
    if (!this.holds(p, e)) return false
    const location = this.#table.location(e)
    const words = this.#log.wordsAt(location)
    const at = this.#log.wordOf(location)
    const bytes = this.#log.bytesAt(location)
    const regionId = this.#regionId(words, at)
    return forEachTag(
      bytes,
      tagsStart(words, at),
      valueStart(words, at),
      (start, end) => hashBits(this.hash(regionId, bytes, start, end)) === bits,
    )
  }
}

/** Returns whether the first of the encoded tags is a role tag, which restricts access to the entry. */
export function beginsWithRole(tags: Uint8Array, from: number): boolean {
  let at = from
  while ((tags[at] as number) >= 0x80) at++
  return tags[at + 1] === ROLE_TAG
}

/** Returns whether the encoded tags in `bytes[from..to)` include `tag`. */
export function carriesTag(bytes: Uint8Array, from: number, to: number, tag: Uint8Array): boolean {
  return forEachTag(
    bytes,
    from,
    to,
    (start, end) => end - start === tag.length && sameBytes(bytes, start, tag, 0, tag.length),
  )
}

/**
 * Returns whether a caller with `roles` may access an entry with the tags in `bytes[from..to)`. Access is allowed if
 * the entry has no role tag, or if a role tag matches one of `roles`.
 */
export function admits(bytes: Uint8Array, from: number, to: number, roles: readonly Uint8Array[]): boolean {
  let isReserved = false
  const isOpen = forEachTag(bytes, from, to, (start, end) => {
    // Role tags precede all other tags, so an entry whose first tag is not a role is unrestricted.
    if (bytes[start] !== ROLE_TAG) return !isReserved
    isReserved = true
    return roles.some((role) => role.length === end - start && sameBytes(bytes, start, role, 0, role.length))
  })
  return isOpen || !isReserved
}

/** Calls `visit` for each tag until it returns true. Returns whether any call returned true. */
function forEachTag(
  bytes: Uint8Array,
  from: number,
  to: number,
  visit: (start: number, end: number) => boolean,
): boolean {
  for (let at = from; at < to;) {
    let length = 0
    for (let shift = 0; at < to; shift += 7) {
      const byte = bytes[at++] as number
      length += (byte & 0x7f) * 2 ** shift
      if (byte < 0x80) break
    }
    if (visit(at, Math.min(to, at + length))) return true
    at += length
  }
  return false
}
