/**
 * Stores the per-entry data that is not part of the log records, in typed arrays. Each entry is identified by a number,
 * and links between entries are stored as such numbers.
 *
 * Each entry has a row of four 32-bit words, which are adjacent because they are used together: the hash of the key,
 * the location of the record, and the two neighbours in the eviction list. Spare bits of one link identify the eviction
 * queue (eviction/queue.ts). Rows are allocated in chunks, so growth copies nothing. Entry 0 does not exist and serves
 * as the null link. Free entries have no location and form free lists through `next`, and empty chunks are released
 * (slot-pool.ts). Two more bytes hold the time of the entry's last use (eviction/use-times.ts).
 *
 * Four more columns are allocated per chunk, on demand:
 * - Expiry takes 16 bytes per entry (the time and two links of the timing wheel), once an entry in the chunk gets an
 *   expiry.
 * - The value's version takes 12 bytes, once the expiry of an entry in the chunk changes. Until then the value has the
 *   version of its entry.
 * - The recorded time to live takes 8 bytes, once an entry in the chunk has one that its other times do not imply.
 * - The stamp, a logical timestamp that orders the write relative to tag invalidations, takes 8 bytes once a tag has
 *   been invalidated.
 */

import { CacheError } from '../kernel/errors.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { chargeMemory } from './segment-pool.ts'
import { NO_SLOT, SlotPool } from './slot-pool.ts'

/** Number of an entry, valid until the entry is removed. It does not change when the record moves. */
export type EntryIndex = number

/** The null link, which refers to no entry. */
export const NIL = 0
/** The location of an entry that does not exist. */
export const NO_LOCATION: number = 0xffff_ffff
/**
 * The number of bits in an entry number. The key index stores part of the key's hash in the remaining 5 bits of a
 * 32-bit word.
 */
export const ENTRY_BITS = 27
export const ENTRIES_MAX: number = 2 ** ENTRY_BITS - 1

const CHUNK_SHIFT = 14
const CHUNK_ENTRIES = 1 << CHUNK_SHIFT
const CHUNK_MASK = CHUNK_ENTRIES - 1

const LOCATION = 1
const PREVIOUS = 2
const NEXT = 3

/** The value of `next` for an entry that is not in any eviction list. */
export const UNLINKED: number = 0xffff_ffff
/** The value of the timing-wheel link for an entry that is not scheduled in the wheel. */
export const UNSCHEDULED = 0xffff_ffff

interface ExpiryChunk {
  readonly expiresAtMs: Float64Array
  /** The timing-wheel links, two per entry: the previous entry, then the next entry. */
  readonly links: Uint32Array
}

interface ValueVersionChunk {
  /**
   * The epoch of the version at which each entry's value was written, or 0 if that is still the entry's current
   * version.
   */
  readonly epochs: Uint32Array
  readonly sequences: Float64Array
}

/** The bytes that each column takes for one chunk. */
const ROWS_BYTES = CHUNK_ENTRIES * 16
const USES_BYTES = CHUNK_ENTRIES * 2
const EXPIRY_BYTES = CHUNK_ENTRIES * 16
const VALUE_VERSIONS_BYTES = CHUNK_ENTRIES * 12
const TTLS_BYTES = CHUNK_ENTRIES * 8
const STAMPS_BYTES = CHUNK_ENTRIES * 8

export class EntryTable {
  readonly #memory: MemoryAccount
  readonly #slots = new SlotPool(CHUNK_SHIFT)
  readonly #rows: Uint32Array[] = []
  readonly #uses: (Uint16Array | undefined)[] = []
  readonly #expiry: (ExpiryChunk | undefined)[] = []
  readonly #valueVersions: (ValueVersionChunk | undefined)[] = []
  readonly #ttls: (Float64Array | undefined)[] = []
  readonly #stamps: (Float64Array | undefined)[] = []
  /** The buffers behind the columns of each chunk. */
  readonly #buffers: Uint8Array[][] = []
  /**
   * The rows that all released chunks share, in which no entry has a location. Dead records and tag indexes still hold
   * the numbers of removed entries, and look up their locations.
   */
  #vacantRows: Uint32Array | undefined
  #bytes = 0

  constructor(memory: MemoryAccount) {
    this.#memory = memory
  }

  get count(): number {
    return this.#slots.usedCount
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Ensures that the next `add` succeeds. @throws CacheError OVERLOADED */
  reserve(): void {
    if (this.#slots.next !== NO_SLOT) return
    const chunk = this.#slots.nextChunk
    if (chunk << CHUNK_SHIFT > ENTRIES_MAX) {
      throw new CacheError('OVERLOADED', `a node holds at most ${ENTRIES_MAX} entries; add nodes`)
    }
    const buffer = this.#allocate(chunk, ROWS_BYTES + USES_BYTES)
    this.#rows[chunk] = new Uint32Array(buffer, 0, ROWS_BYTES / 4).fill(NO_LOCATION)
    this.#uses[chunk] = new Uint16Array(buffer, ROWS_BYTES, CHUNK_ENTRIES)
    this.#expiry[chunk] = this.#valueVersions[chunk] = this.#ttls[chunk] = this.#stamps[chunk] = undefined
    this.#slots.addChunk((e, nextFree) => this.setNext(e, nextFree), NIL + 1)
  }

  /** Frees the memory of chunks that hold no entry. */
  trim(): void {
    for (const chunk of this.#slots.releaseEmpty()) {
      const buffers = (this.#buffers[chunk] as Uint8Array[]).splice(0)
      // The rows of the first released chunk are kept, and stand in for the rows of all released chunks.
      this.#vacantRows ??= new Uint32Array((buffers.shift() as Uint8Array).buffer)
      this.#rows[chunk] = this.#vacantRows
      this.#uses[chunk] = undefined
      this.#expiry[chunk] = this.#valueVersions[chunk] = this.#ttls[chunk] = this.#stamps[chunk] = undefined
      for (const buffer of buffers) {
        this.#bytes -= buffer.length
        this.#memory.add('engine', -buffer.length)
        this.#memory.allocator.free(buffer)
      }
    }
  }

  /** The entry number that the next `add` returns. Call `reserve` before reading this property. */
  get nextEntry(): EntryIndex {
    return this.#slots.next
  }

  /** Adds an entry. The caller must call `reserve` first, and set the entry's expiry afterwards. */
  add(hash: number, location: number): EntryIndex {
    const e = this.#slots.next
    this.#slots.take(this.next(e))
    const rows = this.#rows[e >>> CHUNK_SHIFT] as Uint32Array
    const at = (e & CHUNK_MASK) << 2
    rows[at] = hash
    rows[at + LOCATION] = location
    rows[at + PREVIOUS] = NIL
    rows[at + NEXT] = UNLINKED
    return e
  }

  remove(e: EntryIndex): void {
    this.setLocation(e, NO_LOCATION)
    this.setNext(e, this.#slots.give(e))
  }

  hash(e: EntryIndex): number {
    return (this.#rows[e >>> CHUNK_SHIFT] as Uint32Array)[(e & CHUNK_MASK) << 2] as number
  }
  location(e: EntryIndex): number {
    return (this.#rows[e >>> CHUNK_SHIFT] as Uint32Array)[((e & CHUNK_MASK) << 2) + LOCATION] as number
  }
  setLocation(e: EntryIndex, location: number): void {
    ;(this.#rows[e >>> CHUNK_SHIFT] as Uint32Array)[((e & CHUNK_MASK) << 2) + LOCATION] = location
  }
  previous(e: EntryIndex): EntryIndex {
    return (this.#rows[e >>> CHUNK_SHIFT] as Uint32Array)[((e & CHUNK_MASK) << 2) + PREVIOUS] as number
  }
  setPrevious(e: EntryIndex, to: EntryIndex): void {
    ;(this.#rows[e >>> CHUNK_SHIFT] as Uint32Array)[((e & CHUNK_MASK) << 2) + PREVIOUS] = to
  }
  next(e: EntryIndex): EntryIndex {
    return (this.#rows[e >>> CHUNK_SHIFT] as Uint32Array)[((e & CHUNK_MASK) << 2) + NEXT] as number
  }
  setNext(e: EntryIndex, to: EntryIndex): void {
    ;(this.#rows[e >>> CHUNK_SHIFT] as Uint32Array)[((e & CHUNK_MASK) << 2) + NEXT] = to
  }

  /** Returns the encoded time from the entry's write to its last known read, or 0 if no read is known. */
  lastUse(e: EntryIndex): number {
    return (this.#uses[e >>> CHUNK_SHIFT] as Uint16Array)[e & CHUNK_MASK] as number
  }

  setLastUse(e: EntryIndex, duration: number): void {
    ;(this.#uses[e >>> CHUNK_SHIFT] as Uint16Array)[e & CHUNK_MASK] = duration
  }

  /** Ensures that an expiry can be set on `e`. @throws CacheError OVERLOADED */
  reserveExpiry(e: EntryIndex): void {
    const chunk = e >>> CHUNK_SHIFT
    if (this.#expiry[chunk] !== undefined) return
    const buffer = this.#allocate(chunk, EXPIRY_BYTES)
    this.#expiry[chunk] = {
      expiresAtMs: new Float64Array(buffer, 0, CHUNK_ENTRIES),
      links: new Uint32Array(buffer, CHUNK_ENTRIES * 8).fill(UNSCHEDULED),
    }
  }

  /** Returns the expiry time in milliseconds since the Unix epoch, or 0 if the entry does not expire. */
  expiresAtMs(e: EntryIndex): number {
    const chunk = this.#expiry[e >>> CHUNK_SHIFT]
    return chunk === undefined ? 0 : (chunk.expiresAtMs[e & CHUNK_MASK] as number)
  }
  /** Sets the entry's expiry time. Call `reserveExpiry` before setting a time other than 0. */
  setExpiresAtMs(e: EntryIndex, timeMs: number): void {
    const chunk = this.#expiry[e >>> CHUNK_SHIFT]
    if (chunk !== undefined) chunk.expiresAtMs[e & CHUNK_MASK] = timeMs
  }

  /** Allocates the column that `setValueVersion` needs for entry `e`. @throws CacheError OVERLOADED */
  reserveValueVersion(e: EntryIndex): void {
    const chunk = e >>> CHUNK_SHIFT
    if (this.#valueVersions[chunk] !== undefined) return
    const buffer = this.#allocate(chunk, VALUE_VERSIONS_BYTES)
    this.#valueVersions[chunk] = {
      sequences: new Float64Array(buffer, 0, CHUNK_ENTRIES),
      epochs: new Uint32Array(buffer, CHUNK_ENTRIES * 8),
    }
  }

  /**
   * Returns the epoch of the version at which the entry's value was written, or 0 if that is still the entry's current
   * version.
   */
  valueEpoch(e: EntryIndex): number {
    const chunk = this.#valueVersions[e >>> CHUNK_SHIFT]
    return chunk === undefined ? 0 : (chunk.epochs[e & CHUNK_MASK] as number)
  }
  valueSequence(e: EntryIndex): number {
    const chunk = this.#valueVersions[e >>> CHUNK_SHIFT]
    return chunk === undefined ? 0 : (chunk.sequences[e & CHUNK_MASK] as number)
  }
  /** Sets the version of the entry's value. Call `reserveValueVersion` before setting an epoch other than 0. */
  setValueVersion(e: EntryIndex, epoch: number, sequence: number): void {
    const chunk = this.#valueVersions[e >>> CHUNK_SHIFT]
    if (chunk === undefined) return
    chunk.epochs[e & CHUNK_MASK] = epoch
    chunk.sequences[e & CHUNK_MASK] = sequence
  }

  /** Allocates the column that `setTtlMs` needs for entry `e`. @throws CacheError OVERLOADED */
  reserveTtl(e: EntryIndex): void {
    const chunk = e >>> CHUNK_SHIFT
    this.#ttls[chunk] ??= new Float64Array(this.#allocate(chunk, TTLS_BYTES))
  }

  ttlMs(e: EntryIndex): number {
    const chunk = this.#ttls[e >>> CHUNK_SHIFT]
    return chunk === undefined ? 0 : (chunk[e & CHUNK_MASK] as number)
  }
  /** Records the entry's time to live. Call `reserveTtl` before setting a duration other than 0. */
  setTtlMs(e: EntryIndex, ttlMs: number): void {
    const chunk = this.#ttls[e >>> CHUNK_SHIFT]
    if (chunk !== undefined) chunk[e & CHUNK_MASK] = ttlMs
  }

  /** Allocates the column that `setStamp` needs for entry `e`. @throws CacheError OVERLOADED */
  reserveStamp(e: EntryIndex): void {
    const chunk = e >>> CHUNK_SHIFT
    if (this.#stamps[chunk] !== undefined) return
    this.#stamps[chunk] = new Float64Array(this.#allocate(chunk, STAMPS_BYTES))
  }

  stamp(e: EntryIndex): number {
    const chunk = this.#stamps[e >>> CHUNK_SHIFT]
    return chunk === undefined ? 0 : (chunk[e & CHUNK_MASK] as number)
  }
  /**
   * Sets the entry's stamp, a logical timestamp that orders the write relative to tag invalidations. Call
   * `reserveStamp` before setting a stamp other than 0.
   */
  setStamp(e: EntryIndex, stamp: number): void {
    const chunk = this.#stamps[e >>> CHUNK_SHIFT]
    if (chunk !== undefined) chunk[e & CHUNK_MASK] = stamp
  }

  wheelPrevious(e: EntryIndex): number {
    const chunk = this.#expiry[e >>> CHUNK_SHIFT]
    return chunk === undefined ? UNSCHEDULED : (chunk.links[(e & CHUNK_MASK) << 1] as number)
  }
  setWheelPrevious(e: EntryIndex, to: number): void {
    ;(this.#expiry[e >>> CHUNK_SHIFT] as ExpiryChunk).links[(e & CHUNK_MASK) << 1] = to
  }
  wheelNext(e: EntryIndex): EntryIndex {
    return (this.#expiry[e >>> CHUNK_SHIFT] as ExpiryChunk).links[((e & CHUNK_MASK) << 1) + 1] as number
  }
  setWheelNext(e: EntryIndex, to: EntryIndex): void {
    ;(this.#expiry[e >>> CHUNK_SHIFT] as ExpiryChunk).links[((e & CHUNK_MASK) << 1) + 1] = to
  }

  /** Allocates one column of a chunk. @throws CacheError OVERLOADED */
  #allocate(chunk: number, bytes: number): ArrayBufferLike {
    chargeMemory(this.#memory, bytes)
    const buffer = this.#memory.allocator.allocate(bytes)
    this.#buffers[chunk] = [...(this.#buffers[chunk] ?? []), buffer]
    this.#bytes += bytes
    return buffer.buffer
  }
}
