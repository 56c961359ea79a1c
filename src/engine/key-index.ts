/**
 * Finds entries by key. Each partition has its own index, which uses extendible hashing (Fagin, Nievergelt, Pippenger &
 * Strong, 1979).
 *
 * A page holds up to 68 entries in 80 slots, and a directory maps the top bits of a hash to the page. A full page
 * splits in two, and two sparse neighbours merge, so growing and shrinking take microseconds at any size. The pages of
 * all partitions come from one pool, so no memory is discarded when an index grows. The pool releases its empty
 * chunks (slot-pool.ts).
 *
 * - Pages are ordered by hash, so a digest bucket (the top six bits of the hash) is one range of the directory.
 * - A slot contains an entry number and, in its top bits, the low 5 bits of the hash. These bits avoid 31 of 32
 *   comparisons with other keys.
 * - Pages use linear probing, starting at the slot that the next bits of the hash select. Deletion shifts entries back,
 *   so there are no tombstones.
 * - Hashes are keyed with the cluster's secret, so an attacker cannot choose keys that fill one page.
 */

import { CacheError } from '../kernel/errors.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { ENTRY_BITS, type EntryIndex, type EntryTable, NIL } from './entry-table.ts'
import { invariant } from './invariant.ts'
import type { MemoryLog } from './memory-log.ts'
import { KEY_MASK, KEY_SHIFT, keyStart, RECORD_LENGTHS, RECORD_SLOTS, sameBytes } from './record.ts'
import { chargeMemory } from './segment-pool.ts'
import { NO_SLOT, SlotPool } from './slot-pool.ts'

/** The number of 4-byte slots in a page, which fill exactly five CPU cache lines. */
const SLOTS = 80
const PAGE_ENTRIES_MAX = 68
const MERGE_PAGE_ENTRIES = 20
const MERGED_ENTRIES_MAX = 40
/**
 * A page header holds the page's depth in its low 5 bits, and the number of entries in the remaining bits. The depth is
 * the number of top hash bits that all entries of the page share.
 */
const DEPTH_MASK = 0x1f
const COUNT_SHIFT = 5

const CHUNK_SHIFT = 9
const CHUNK_PAGES = 1 << CHUNK_SHIFT
const CHUNK_MASK = CHUNK_PAGES - 1
const CHUNK_BYTES = CHUNK_PAGES * (SLOTS * 4 + 2)

const CACHE_LINE_WORDS = 16
const ENTRY_MASK = 2 ** ENTRY_BITS - 1
/** The maximum number of hash bits that a directory uses. If keys share more bits, splitting pages does not help. */
const DEPTH_MAX = 22

/** The exclusive upper bound of all hashes, which marks the end of a scan. */
export const HASH_END: number = 2 ** 32

/** The index of one partition. */
export interface Directory {
  /** The 2^depth page numbers, indexed by the top `depth` bits of a hash. */
  pages: Uint32Array
  depth: number
}

export class KeyIndex {
  readonly #memory: MemoryAccount
  readonly #table: EntryTable
  readonly #log: MemoryLog
  readonly #pages = new SlotPool(CHUNK_SHIFT)
  readonly #chunks: (Uint32Array | undefined)[] = []
  /** The buffer behind each chunk. */
  readonly #buffers: (Uint8Array | undefined)[] = []
  /**
   * The page headers, one array per chunk. The headers are stored apart from the slots so that they fit in the CPU
   * cache.
   */
  readonly #heads: (Uint16Array | undefined)[] = []
  readonly #split: Uint32Array = new Uint32Array(SLOTS)
  /** Receives what `#prefetch` has read, so that the compiler cannot remove those reads. */
  readonly #prefetched: Int32Array = new Int32Array(1)
  #directoryBytes = 0

  constructor(memory: MemoryAccount, table: EntryTable, log: MemoryLog) {
    this.#memory = memory
    this.#table = table
    this.#log = log
  }

  get bytes(): number {
    return this.#pages.chunkCount * CHUNK_BYTES + this.#directoryBytes
  }

  /** The number of pages in use. */
  get pageCount(): number {
    return this.#pages.usedCount
  }

  /** Frees the memory of chunks in which no page is in use. */
  trim(): void {
    for (const chunk of this.#pages.releaseEmpty()) {
      this.#memory.allocator.free(this.#buffers[chunk] as Uint8Array)
      this.#buffers[chunk] = this.#chunks[chunk] = this.#heads[chunk] = undefined
      this.#memory.add('engine', -CHUNK_BYTES)
    }
  }

  /** Creates an empty index for one partition. @throws CacheError OVERLOADED */
  createDirectory(): Directory {
    const page = this.#takePage(0)
    this.#directoryBytes += 4
    this.#memory.add('engine', 4)
    return { pages: new Uint32Array([page]), depth: 0 }
  }

  /** Frees the pages. The index must be empty. */
  dropDirectory(directory: Directory): void {
    this.#forEachPage(directory, (page) => this.#freePage(page))
    this.#directoryBytes -= directory.pages.byteLength
    this.#memory.add('engine', -directory.pages.byteLength)
  }

  /** Returns the entry with the key `bytes[start..end)`, or NIL if there is no such entry. */
  find(
    directory: Directory,
    hash: number,
    regionSlot: number,
    bytes: Uint8Array,
    start: number,
    end: number,
  ): EntryIndex {
    const page = pageOf(directory, hash)
    const chunk = this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array
    const base = (page & CHUNK_MASK) * SLOTS
    let slot = homeSlot(hash, this.#head(page) & DEPTH_MASK)
    const print = hash << ENTRY_BITS
    const keyBytes = end - start
    for (;;) {
      const content = chunk[base + slot] as number
      if (content === 0) return NIL
      if ((content ^ print) >>> ENTRY_BITS === 0) {
        const e = content & ENTRY_MASK
        const location = this.#table.location(e)
        const words = this.#log.wordsAt(location)
        const at = this.#log.wordOf(location)
        const lengths = words[at + RECORD_LENGTHS] as number
        if (
          ((lengths >>> KEY_SHIFT) & KEY_MASK) === keyBytes &&
          ((words[at + RECORD_SLOTS] as number) & 0xffff) === regionSlot &&
          sameBytes(this.#log.bytesAt(location), keyStart(at, lengths), bytes, start, keyBytes)
        ) {
          return e
        }
      }
      if (++slot === SLOTS) slot = 0
    }
  }

  /** Returns any entry whose key has this hash, or NIL. */
  findHash(directory: Directory, hash: number): EntryIndex {
    const page = pageOf(directory, hash)
    const chunk = this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array
    const base = (page & CHUNK_MASK) * SLOTS
    for (let slot = homeSlot(hash, this.#head(page) & DEPTH_MASK); ; slot = (slot + 1) % SLOTS) {
      const content = chunk[base + slot] as number
      const e = content & ENTRY_MASK
      if (
        e === NIL ||
        ((content ^ (hash << ENTRY_BITS)) >>> ENTRY_BITS === 0 && this.#table.hash(e) === hash)
      )
        return e
    }
  }

  /** Ensures that the next `add` with this hash succeeds. @throws CacheError OVERLOADED */
  reserve(directory: Directory, hash: number): void {
    for (;;) {
      const page = pageOf(directory, hash)
      const head = this.#head(page)
      if (head >>> COUNT_SHIFT < PAGE_ENTRIES_MAX) return
      this.#splitPage(directory, hash, page, head & DEPTH_MASK)
    }
  }

  /** Adds an entry to the index. Call `reserve` with the same hash first. */
  add(directory: Directory, hash: number, e: EntryIndex): void {
    this.#insert(pageOf(directory, hash), hash, e)
  }

  remove(directory: Directory, hash: number, e: EntryIndex): void {
    const page = pageOf(directory, hash)
    const chunk = this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array
    const base = (page & CHUNK_MASK) * SLOTS
    const head = this.#head(page)
    const depth = head & DEPTH_MASK
    const content = slotContent(hash, e)
    let hole = homeSlot(hash, depth)
    for (let steps = 0; chunk[base + hole] !== content; steps++) {
      invariant(steps < SLOTS, 'an entry is missing from its index page')
      if (++hole === SLOTS) hole = 0
    }
    // Close the gap by shifting later entries back. Linear probing stops at an empty slot, so it would otherwise miss
    // those entries.
    for (let slot = hole; ;) {
      if (++slot === SLOTS) slot = 0
      const moved = chunk[base + slot] as number
      if (moved === 0) break
      const home = homeSlot(this.#table.hash(moved & ENTRY_MASK), depth)
      const reach = slot >= home ? slot - home : slot - home + SLOTS
      const gap = slot >= hole ? slot - hole : slot - hole + SLOTS
      if (reach < gap) continue
      chunk[base + hole] = moved
      hole = slot
    }
    chunk[base + hole] = 0
    this.#setHead(page, head - (1 << COUNT_SHIFT))
    if ((head >>> COUNT_SHIFT) - 1 <= MERGE_PAGE_ENTRIES) while (this.#mergePage(directory, hash));
  }

  /** Collects the entries whose hash has `bucket` in its top 6 bits, and appends them to `into`. */
  collectBucket(directory: Directory, bucket: number, into: EntryIndex[]): void {
    const { depth } = directory
    const first = depth <= 6 ? bucket >>> (6 - depth) : bucket << (depth - 6)
    const last = depth <= 6 ? first : ((bucket + 1) << (depth - 6)) - 1
    let previous = -1
    for (let i = first; i <= last; i++) {
      const page = directory.pages[i] as number
      if (page === previous) continue
      previous = page
      this.#collectPage(page, bucket, into)
    }
  }

  /** Appends the entries of the index to `into`, page by page, until `into` has at least `countMax` entries. */
  collect(directory: Directory, into: EntryIndex[], countMax: number = Number.POSITIVE_INFINITY): void {
    let previous = -1
    for (let i = 0; i < directory.pages.length && into.length < countMax; i++) {
      const page = directory.pages[i] as number
      if (page === previous) continue
      previous = page
      this.#collectPage(page, -1, into)
    }
  }

  /**
   * Appends to `into` the entries from `hash` to the end of the index page that covers `hash`, or to `endHash` if
   * that comes first.
   * @returns the first hash after those entries, or 2^32 after the last page
   */
  collectFrom(directory: Directory, hash: number, into: EntryIndex[], endHash: number = HASH_END): number {
    const { depth } = directory
    const at = depth === 0 ? 0 : hash >>> (32 - depth)
    const page = directory.pages[at] as number
    const first = into.length
    this.#collectPage(page, -1, into)
    let kept = first
    for (let i = first; i < into.length; i++) {
      const e = into[i] as EntryIndex
      const own = this.#table.hash(e)
      if (own >= hash && own < endHash) into[kept++] = e
    }
    into.length = kept
    this.#prefetch(into, first)
    let next = at
    while (next < directory.pages.length && directory.pages[next] === page) next++
    return Math.min(endHash, next * 2 ** (32 - depth))
  }

  /** Returns the entries whose keys have exactly this hash. */
  withHash(directory: Directory, hash: number): EntryIndex[] {
    const entries: EntryIndex[] = []
    this.#collectPage(pageOf(directory, hash), -1, entries)
    return entries.filter((e) => this.#table.hash(e) === hash >>> 0)
  }

  /**
   * Calls `collectFrom` on consecutive pages until about `entriesMax` entries are collected.
   * @returns the first hash after these pages, and the work done: one unit per entry and one per empty page
   */
  collectSlice(
    directory: Directory,
    hash: number,
    entriesMax: number,
    into: EntryIndex[],
  ): { readonly nextHash: number; readonly work: number } {
    let [nextHash, work] = [hash, 0]
    while (nextHash < HASH_END && work < entriesMax) {
      const before = into.length
      nextHash = this.collectFrom(directory, nextHash, into)
      work += Math.max(1, into.length - before)
    }
    return { nextHash, work }
  }

  /**
   * Loads the headers and the beginnings of the keys into the CPU's cache. Entries in the order of their hashes lie
   * all over the memory. In this short loop their cache misses overlap, whereas the caller would wait for each in turn.
   */
  #prefetch(entries: readonly EntryIndex[], first: number): void {
    let bits = 0
    for (let i = first; i < entries.length; i++) {
      const location = this.#table.location(entries[i] as EntryIndex)
      const words = this.#log.wordsAt(location)
      const at = this.#log.wordOf(location)
      bits |= (words[at] as number) | (words[Math.min(at + CACHE_LINE_WORDS, words.length - 1)] as number)
    }
    this.#prefetched[0] = bits
  }

  #collectPage(page: number, bucket: number, into: EntryIndex[]): void {
    const chunk = this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array
    const base = (page & CHUNK_MASK) * SLOTS
    for (let slot = 0; slot < SLOTS; slot++) {
      const content = chunk[base + slot] as number
      if (content === 0) continue
      const e = content & ENTRY_MASK
      if (bucket < 0 || this.#table.hash(e) >>> 26 === bucket) into.push(e)
    }
  }

  #insert(page: number, hash: number, e: EntryIndex): void {
    const chunk = this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array
    const base = (page & CHUNK_MASK) * SLOTS
    const head = this.#head(page)
    let slot = homeSlot(hash, head & DEPTH_MASK)
    while (chunk[base + slot] !== 0) if (++slot === SLOTS) slot = 0
    chunk[base + slot] = slotContent(hash, e)
    this.#setHead(page, head + (1 << COUNT_SHIFT))
  }

  /** Splits a page in two by the first hash bit after the prefix that its entries share. */
  #splitPage(directory: Directory, hash: number, page: number, depth: number): void {
    if (depth === directory.depth) this.#doubleDirectory(directory)
    const upper = this.#takePage(depth + 1)
    const kept = this.#drain(page, depth + 1)
    // The upper half of the page's range in the directory now points to the new page.
    const run = 2 ** (directory.depth - depth)
    const first = depth === 0 ? 0 : (hash >>> (32 - depth)) * run
    directory.pages.fill(upper, first + run / 2, first + run)
    for (let i = 0; i < kept; i++) {
      const e = this.#split[i] as number
      const of = this.#table.hash(e)
      this.#insert((of >>> (31 - depth)) & 1 ? upper : page, of, e)
    }
  }

  /** Merges the page of a hash with its neighbour, if both are sparse. Returns whether it did. */
  #mergePage(directory: Directory, hash: number): boolean {
    const page = pageOf(directory, hash)
    const depth = this.#head(page) & DEPTH_MASK
    if (depth === 0) return false
    const run = 2 ** (directory.depth - depth)
    const prefix = hash >>> (32 - depth)
    const buddy = directory.pages[(prefix ^ 1) * run] as number
    const buddyHead = this.#head(buddy)
    if ((buddyHead & DEPTH_MASK) !== depth) return false
    if ((this.#head(page) >>> COUNT_SHIFT) + (buddyHead >>> COUNT_SHIFT) > MERGED_ENTRIES_MAX) return false
    const count = this.#drain(buddy, 0, this.#drain(page, 0))
    this.#freePage(page)
    this.#freePage(buddy)
    // The entries move to a page that the pool chooses, so that the pages of a shrinking index gather in few chunks.
    const merged = this.#takePage(depth - 1)
    for (let i = 0; i < count; i++) {
      const e = this.#split[i] as number
      this.#insert(merged, this.#table.hash(e), e)
    }
    const first = (prefix & ~1) * run
    directory.pages.fill(merged, first, first + 2 * run)
    return true
  }

  /**
   * Moves a page's entries to the scratch array `#split`, behind the first `kept` entries there, and sets the page's
   * depth. Returns the number of entries in the array.
   */
  #drain(page: number, depth: number, kept = 0): number {
    const chunk = this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array
    const base = (page & CHUNK_MASK) * SLOTS
    let count = kept
    for (let slot = 0; slot < SLOTS; slot++) {
      const content = chunk[base + slot] as number
      if (content !== 0) this.#split[count++] = content & ENTRY_MASK
      chunk[base + slot] = 0
    }
    this.#setHead(page, depth)
    return count
  }

  #doubleDirectory(directory: Directory): void {
    if (directory.depth === DEPTH_MAX) {
      throw new CacheError(
        'OVERLOADED',
        'a page of the key index is full and its keys hash alike; nothing was stored',
      )
    }
    const { pages } = directory
    chargeMemory(this.#memory, pages.byteLength)
    this.#directoryBytes += pages.byteLength
    const doubled = new Uint32Array(pages.length * 2)
    for (let i = 0; i < pages.length; i++) {
      doubled[2 * i] = pages[i] as number
      doubled[2 * i + 1] = pages[i] as number
    }
    directory.pages = doubled
    directory.depth++
  }

  #takePage(depth: number): number {
    if (this.#pages.next === NO_SLOT) this.#addChunk()
    const page = this.#pages.next
    const chunk = this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array
    const base = (page & CHUNK_MASK) * SLOTS
    this.#pages.take(chunk[base] as number)
    chunk.fill(0, base, base + SLOTS)
    this.#setHead(page, depth)
    return page
  }

  #addChunk(): void {
    chargeMemory(this.#memory, CHUNK_BYTES)
    const chunk = this.#pages.nextChunk
    const buffer = this.#memory.allocator.allocate(CHUNK_PAGES * SLOTS * 4)
    this.#buffers[chunk] = buffer
    this.#chunks[chunk] = new Uint32Array(buffer.buffer)
    this.#heads[chunk] = new Uint16Array(CHUNK_PAGES)
    this.#pages.addChunk((page, nextFree) => this.#setNextFree(page, nextFree))
  }

  #freePage(page: number): void {
    this.#setNextFree(page, this.#pages.give(page))
  }

  /** A free page holds the link of its free list in its first slot. */
  #setNextFree(page: number, nextFree: number): void {
    ;(this.#chunks[page >>> CHUNK_SHIFT] as Uint32Array)[(page & CHUNK_MASK) * SLOTS] = nextFree
  }

  #head(page: number): number {
    return (this.#heads[page >>> CHUNK_SHIFT] as Uint16Array)[page & CHUNK_MASK] as number
  }

  #setHead(page: number, head: number): void {
    ;(this.#heads[page >>> CHUNK_SHIFT] as Uint16Array)[page & CHUNK_MASK] = head
  }

  #forEachPage(directory: Directory, visit: (page: number) => void): void {
    let previous = -1
    for (const page of directory.pages) {
      if (page !== previous) visit(page)
      previous = page
    }
  }
}

function pageOf(directory: Directory, hash: number): number {
  const { depth, pages } = directory
  // Depth 0 is a special case, because JavaScript treats a shift by 32 as a shift by 0.
  return (depth === 0 ? pages[0] : pages[hash >>> (32 - depth)]) as number
}

/** Returns the first slot to probe: the 16 hash bits after the page's shared prefix, scaled to the number of slots. */
function homeSlot(hash: number, depth: number): number {
  return (((hash << depth) >>> 16) * SLOTS) >>> 16
}

function slotContent(hash: number, e: EntryIndex): number {
  return ((hash << ENTRY_BITS) | e) >>> 0
}
