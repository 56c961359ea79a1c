/**
 * The tags of entries: reads them from their records, and keeps the filter and the index of each partition.
 *
 * In a record, each tag is its length as a varint and its bytes.
 */

import { type HashKey, halfSipHash } from '../kernel/hash.ts'
import type { MemoryAccount } from '../kernel/memory-account.ts'
import { ROLE_TAG } from '../kernel/role-tags.ts'
import type { Catalog } from './catalog.ts'
import { type EntryIndex, type EntryTable, NO_LOCATION } from './entry-table.ts'
import type { MemoryLog } from './memory-log.ts'
import type { Partition } from './partition.ts'
import { RECORD_SLOTS, sameBytes, sequenceOf, tagCountOf, tagsStart, valueStart } from './record.ts'
import type { Region } from './region.ts'
import { TagFilter, TagFilters } from './tag-filter.ts'
import { hashBits, MergeSpace, TAGGED_END, TagIndex } from './tag-index.ts'
import type { PendingInvalidation } from './tag-invalidations.ts'

/** Separates the hashes of tags from those of keys. */
const TAG_SPACE = 0x8000_0000

export interface TaggedPage {
  readonly entries: readonly EntryIndex[]
  /** Where the next page begins; undefined after the last one. A page that has reached its limit begins again. */
  readonly next: number | undefined
  /** Entries that were looked at. */
  readonly work: number
}

export class EntryTags {
  readonly filters: TagFilters = new TagFilters()
  /** Whether any entry was ever reserved for some roles. */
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

  /** Never 0. */
  hash(regionId: number, tag: Uint8Array, start: number, end: number): number {
    return halfSipHash(this.#hashKey, (regionId | TAG_SPACE) >>> 0, tag, start, end) || 1
  }

  /** An entry with tags was stored. Adds them to the filter of its partition, and at a primary to the index. */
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

  /** An entry with this many tags is removed or replaced. */
  removed(p: Partition, tagCount: number): void {
    if (p.tagFilter !== undefined) p.tagFilter.pairs -= tagCount
    p.tags?.removed(tagCount)
  }

  /** Adds an entry of a new primary to the index of its partition. */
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

  /** One page of the entries in the partition's index that carry the tag, each once. */
  find(p: Partition, regionId: number, tag: Uint8Array, from: number, limit: number): TaggedPage {
    const found = new Set<EntryIndex>()
    let work = 1
    const next = p.tags?.some(this.hash(regionId, tag, 0, tag.length), from, (e) => {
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

  /** Whether the entry still exists, in this partition. */
  holds(p: Partition, e: EntryIndex): boolean {
    const location = this.#table.location(e)
    if (location === NO_LOCATION) return false
    const words = this.#log.wordsAt(location)
    return (words[this.#log.wordOf(location) + RECORD_SLOTS] as number) >>> 16 === p.slot
  }

  /** How many tags are roles, and where the others are. */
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

  /** When the entry ends because a tag that it carries was invalidated, and 0 if at once; undefined if none was. */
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

/** Whether the first of the tags is that of a role. */
export function beginsWithRole(tags: Uint8Array, from: number): boolean {
  let at = from
  while ((tags[at] as number) >= 0x80) at++
  return tags[at + 1] === ROLE_TAG
}

/** Whether the tag is among those in `bytes[from..to)`. */
export function carriesTag(bytes: Uint8Array, from: number, to: number, tag: Uint8Array): boolean {
  return forEachTag(
    bytes,
    from,
    to,
    (start, end) => end - start === tag.length && sameBytes(bytes, start, tag, 0, tag.length),
  )
}

/** Whether an entry with the tags in `bytes[from..to)` is reserved for no role, or for one of these. */
export function admits(bytes: Uint8Array, from: number, to: number, roles: readonly Uint8Array[]): boolean {
  let isReserved = false
  const isOpen = forEachTag(bytes, from, to, (start, end) => {
    // Roles come before all other tags.
    if (bytes[start] !== ROLE_TAG) return !isReserved
    isReserved = true
    return roles.some((role) => role.length === end - start && sameBytes(bytes, start, role, 0, role.length))
  })
  return isOpen || !isReserved
}

/** Visits tags until `visit` returns true. @returns whether it did */
function forEachTag(
  bytes: Uint8Array,
  from: number,
  to: number,
  visit: (start: number, end: number) => boolean,
): boolean {
  for (let at = from; at < to; ) {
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
