/**
 * To estimate a region's hit ratio at other sizes, a sample of its keys runs through simulated caches, one for each of
 * SIZE_FACTORS. A `cache` argument is an index into that list. A simulated cache stores no values, only the eviction
 * order and each key's expiry. While any cache holds a key, the key has a slot: an index into the typed arrays
 * (columns) below.
 *
 * Slot 0 holds no key. It is the head of each cache's circular list. Only `grow` allocates memory.
 */

import { SIZE_FACTORS } from '../../wire/services/admin-curves.ts'

export const NO_SLOT = 0
export const CACHE_COUNT: number = SIZE_FACTORS.length
/** The number of tags that are stored per key. Further tags are ignored. */
export const TAGS_MAX = 3
/** The bytes that one slot takes in all columns together. */
export const SLOT_BYTES: number = 12 * CACHE_COUNT + 4 * TAGS_MAX + 19

export class MiniatureCaches {
  keyCount = 0
  /** The entries and bytes that each cache holds, indexed by cache. */
  readonly heldEntries: Float64Array = new Float64Array(CACHE_COUNT)
  readonly heldBytes: Float64Array = new Float64Array(CACHE_COUNT)
  /** The next four columns are indexed by slot. This class only allocates them; the caller fills them after `add`. */
  flags: Uint8Array = new Uint8Array(0)
  graceMs: Float32Array = new Float32Array(0)
  invalidationsAtWrite: Uint16Array = new Uint16Array(0)
  tags: Int32Array = new Int32Array(0)
  #hashes = new Int32Array(0)
  #bytes = new Uint32Array(0)
  /** The hash table, with chaining. Free slots form a chain, too. */
  #buckets = new Uint16Array(0)
  #nextInChain = new Uint16Array(0)
  #firstFreeSlot = NO_SLOT
  /** Indexed by `slot * CACHES + cache`. An expiry of 0 means that the cache does not hold the key. */
  #expiriesMs = new Float64Array(0)
  #older = new Uint16Array(0)
  #newer = new Uint16Array(0)

  /** @param slots a power of two */
  constructor(slots: number) {
    this.grow(slots)
  }

  get slots(): number {
    return this.#hashes.length
  }

  get isFull(): boolean {
    return this.#firstFreeSlot === NO_SLOT
  }

  /** Enlarges the columns. All slots must be in use. @param slots a power of two, at most 65,536 */
  grow(slots: number): void {
    const before = Math.max(1, this.slots)
    this.flags = copyInto(new Uint8Array(slots), this.flags)
    this.graceMs = copyInto(new Float32Array(slots), this.graceMs)
    this.invalidationsAtWrite = copyInto(new Uint16Array(slots), this.invalidationsAtWrite)
    this.tags = copyInto(new Int32Array(slots * TAGS_MAX), this.tags)
    this.#hashes = copyInto(new Int32Array(slots), this.#hashes)
    this.#bytes = copyInto(new Uint32Array(slots), this.#bytes)
    this.#expiriesMs = copyInto(new Float64Array(slots * CACHE_COUNT), this.#expiriesMs)
    this.#older = copyInto(new Uint16Array(slots * CACHE_COUNT), this.#older)
    this.#newer = copyInto(new Uint16Array(slots * CACHE_COUNT), this.#newer)
    this.#buckets = new Uint16Array(slots)
    this.#nextInChain = new Uint16Array(slots)
    for (let slot = 1; slot < before; slot++) this.#addToHashTable(slot)
    for (let slot = slots - 1; slot >= before; slot--) this.#addToFreeList(slot)
  }

  find(hash: number): number {
    let slot = this.#buckets[hash & (this.slots - 1)] as number
    while (slot !== NO_SLOT && this.#hashes[slot] !== hash) slot = this.#nextInChain[slot] as number
    return slot
  }

  /** Assigns a slot to the key. A slot must be free, and the caller must then `put` the key into a cache. */
  add(hash: number): number {
    const slot = this.#firstFreeSlot
    this.#firstFreeSlot = this.#nextInChain[slot] as number
    this.#hashes[slot] = hash
    this.#addToHashTable(slot)
    this.keyCount++
    return slot
  }

  hash(slot: number): number {
    return this.#hashes[slot] as number
  }

  bytes(slot: number): number {
    return this.#bytes[slot] as number
  }

  setBytes(slot: number, bytes: number): void {
    const growth = bytes - this.bytes(slot)
    this.#bytes[slot] = bytes
    for (let cache = 0; cache < CACHE_COUNT; cache++)
      if (this.expiryMs(slot, cache) !== 0) this.heldBytes[cache] = (this.heldBytes[cache] as number) + growth
  }

  /** The key's expiry in the cache, or 0 if the cache does not hold the key. */
  expiryMs(slot: number, cache: number): number {
    return this.#expiriesMs[slot * CACHE_COUNT + cache] as number
  }

  isHeld(slot: number): boolean {
    for (let cache = CACHE_COUNT - 1; cache >= 0; cache--) if (this.expiryMs(slot, cache) !== 0) return true
    return false
  }

  oldest(cache: number): number {
    return this.#newer[cache] as number
  }

  /** Makes the key the newest of the cache. @param expiryMs must not be 0; Infinity if the key never expires */
  put(slot: number, cache: number, expiryMs: number): void {
    const at = slot * CACHE_COUNT + cache
    if (this.#expiriesMs[at] === 0) this.#adjustTotals(slot, cache, 1)
    else this.#unlink(at, cache)
    const newest = this.#older[cache] as number
    this.#older[at] = newest
    this.#newer[at] = NO_SLOT
    this.#newer[newest * CACHE_COUNT + cache] = slot
    this.#older[cache] = slot
    this.#expiriesMs[at] = expiryMs
  }

  /** Changes the expiry of a key that the cache holds, without changing the eviction order. */
  setExpiry(slot: number, cache: number, expiryMs: number): void {
    this.#expiriesMs[slot * CACHE_COUNT + cache] = expiryMs
  }

  /** Removes the key from the cache, if it is there. Its slot is freed once no cache holds the key. */
  drop(slot: number, cache: number): void {
    const at = slot * CACHE_COUNT + cache
    if (this.#expiriesMs[at] === 0) return
    this.#expiriesMs[at] = 0
    this.#unlink(at, cache)
    this.#adjustTotals(slot, cache, -1)
    if (!this.isHeld(slot)) this.#release(slot)
  }

  dropEverywhere(slot: number): void {
    for (let cache = 0; cache < CACHE_COUNT; cache++) this.drop(slot, cache)
  }

  #release(slot: number): void {
    const bucket = this.hash(slot) & (this.slots - 1)
    const next = this.#nextInChain[slot] as number
    let before = this.#buckets[bucket] as number
    if (before === slot) this.#buckets[bucket] = next
    else {
      while (this.#nextInChain[before] !== slot) before = this.#nextInChain[before] as number
      this.#nextInChain[before] = next
    }
    this.#addToFreeList(slot)
    this.keyCount--
  }

  #addToFreeList(slot: number): void {
    this.#nextInChain[slot] = this.#firstFreeSlot
    this.#firstFreeSlot = slot
  }

  #addToHashTable(slot: number): void {
    const bucket = this.hash(slot) & (this.slots - 1)
    this.#nextInChain[slot] = this.#buckets[bucket] as number
    this.#buckets[bucket] = slot
  }

  #unlink(at: number, cache: number): void {
    const older = this.#older[at] as number
    const newer = this.#newer[at] as number
    this.#newer[older * CACHE_COUNT + cache] = newer
    this.#older[newer * CACHE_COUNT + cache] = older
  }

  #adjustTotals(slot: number, cache: number, sign: number): void {
    this.heldEntries[cache] = (this.heldEntries[cache] as number) + sign
    this.heldBytes[cache] = (this.heldBytes[cache] as number) + sign * this.bytes(slot)
  }
}

function copyInto<Column extends { set(values: ArrayLike<number>): void }>(
  column: Column,
  values: ArrayLike<number>,
): Column {
  column.set(values)
  return column
}
