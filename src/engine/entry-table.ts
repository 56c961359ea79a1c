/**
 * Stores the per-entry data that is not part of the log records, in typed arrays. Each entry is identified by a number,
 * and links between entries are stored as such numbers.
 *
 * Each entry has a row of four 32-bit words, which are adjacent because they are used together: the hash of the key,
 * the location of the record, and the two neighbours in the eviction list. Spare bits of one link identify the eviction
 * queue (eviction/queue.ts). Rows are allocated in chunks, so growth copies nothing. Entry 0 does not exist and serves
 * as the null link. Free entries have no location and form a free list through `next`.
 *
 * Three more columns are allocated per chunk, on demand:
 * - Expiry takes 16 bytes per entry (the time and two links of the timing wheel), once an entry in the chunk gets an
 *   expiry.
 * - The value's version takes 12 bytes, once the expiry of an entry in the chunk changes. Until then the value has the
 *   version of its entry.
 * - The stamp, a logical timestamp that orders the write relative to tag invalidations, takes 8 bytes once a tag has
 *   been invalidated.
 */

import { CacheError } from '../kernel/errors.ts'
import type { MemoryAccount } from '../kernel/memory-account.ts'
import { chargeMemory } from './segment-pool.ts'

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
const VALUE_VERSION_BYTES = 12

export class EntryTable {
  readonly #memory: MemoryAccount
  readonly #rows: Uint32Array[] = []
  readonly #expiry: (ExpiryChunk | undefined)[] = []
  /** The lowest entry number that has never been used. */
  #fresh = 1
  #free = NIL
  #count = 0
  #expiryBytes = 0
  readonly #valueVersions: (ValueVersionChunk | undefined)[] = []
  #valueVersionBytes = 0
  readonly #stamps: (Float64Array | undefined)[] = []
  #stampBytes = 0

  constructor(memory: MemoryAccount) {
    this.#memory = memory
  }

  get count(): number {
    return this.#count
  }

  get bytes(): number {
    return (
      this.#rows.length * CHUNK_ENTRIES * 16 + this.#expiryBytes + this.#valueVersionBytes + this.#stampBytes
    )
  }

  /** Ensures that the next `add` succeeds. @throws CacheError OVERLOADED */
  reserve(): void {
    if (this.#free !== NIL || this.#fresh >>> CHUNK_SHIFT < this.#rows.length) return
    if (this.#fresh > ENTRIES_MAX) {
      throw new CacheError('OVERLOADED', `a node holds at most ${ENTRIES_MAX} entries; add nodes`)
    }
    chargeMemory(this.#memory, CHUNK_ENTRIES * 16)
    this.#rows.push(new Uint32Array(this.#memory.allocator.allocate(CHUNK_ENTRIES * 16).buffer))
    this.#expiry.push(undefined)
    this.#valueVersions.push(undefined)
    this.#stamps.push(undefined)
  }

  /** The entry number that the next `add` returns. Call `reserve` before reading this property. */
  get nextEntry(): EntryIndex {
    return this.#free === NIL ? this.#fresh : this.#free
  }

  /** Adds an entry. The caller must call `reserve` first, and set the entry's expiry afterwards. */
  add(hash: number, location: number): EntryIndex {
    let e = this.#free
    if (e === NIL) e = this.#fresh++
    else this.#free = this.next(e)
    const rows = this.#rows[e >>> CHUNK_SHIFT] as Uint32Array
    const at = (e & CHUNK_MASK) << 2
    rows[at] = hash
    rows[at + LOCATION] = location
    rows[at + PREVIOUS] = NIL
    rows[at + NEXT] = UNLINKED
    this.#count++
    return e
  }

  remove(e: EntryIndex): void {
    this.setLocation(e, NO_LOCATION)
    this.setNext(e, this.#free)
    this.#free = e
    this.#count--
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

  /** Ensures that an expiry can be set on `e`. @throws CacheError OVERLOADED */
  reserveExpiry(e: EntryIndex): void {
    const chunk = e >>> CHUNK_SHIFT
    if (this.#expiry[chunk] !== undefined) return
    chargeMemory(this.#memory, CHUNK_ENTRIES * 16)
    this.#expiryBytes += CHUNK_ENTRIES * 16
    this.#expiry[chunk] = {
      expiresAtMs: new Float64Array(CHUNK_ENTRIES),
      links: new Uint32Array(CHUNK_ENTRIES * 2).fill(UNSCHEDULED),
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
    chargeMemory(this.#memory, CHUNK_ENTRIES * VALUE_VERSION_BYTES)
    this.#valueVersionBytes += CHUNK_ENTRIES * VALUE_VERSION_BYTES
    this.#valueVersions[chunk] = {
      epochs: new Uint32Array(CHUNK_ENTRIES),
      sequences: new Float64Array(CHUNK_ENTRIES),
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

  /** Allocates the column that `setStamp` needs for entry `e`. @throws CacheError OVERLOADED */
  reserveStamp(e: EntryIndex): void {
    const chunk = e >>> CHUNK_SHIFT
    if (this.#stamps[chunk] !== undefined) return
    chargeMemory(this.#memory, CHUNK_ENTRIES * 8)
    this.#stampBytes += CHUNK_ENTRIES * 8
    this.#stamps[chunk] = new Float64Array(CHUNK_ENTRIES)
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
}
