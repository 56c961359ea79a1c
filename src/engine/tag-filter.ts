/**
 * Quickly rules out partitions in which no entry carries a given tag. An invalidation checks every partition, and most
 * partitions do not have the tag.
 *
 * The filter is a Bloom filter in which each tag sets five bits of one word, with 20 to 40 bits of space per tag. The
 * size is generous because a node checks hundreds of filters for each tag, and every false positive costs an index
 * search. Every replica has a filter, so a new primary can answer before it has indexed its entries. Tags are never
 * removed. Instead, a full filter is rebuilt by a walk through the partition, and the old filter answers queries until
 * the walk is complete.
 */

import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { hashBits } from './tag-index.ts'

const TAGS_PER_WORD = 1.6
const TAGS_MIN = 48
/**
 * Sets a minimum filter size: room for one tag per `ENTRIES_PER_TAG` entries of the partition. The minimum keeps
 * rebuilds rare, so that they visit at most this many entries per added tag.
 */
const ENTRIES_PER_TAG = 32

class Bits {
  readonly words: Uint32Array
  readonly tagsMax: number
  /** The estimated number of distinct tags. An added tag is counted only if it sets at least one new bit. */
  tags = 0

  constructor(tagsMax: number) {
    this.words = new Uint32Array(Math.ceil(tagsMax / TAGS_PER_WORD))
    this.tagsMax = tagsMax
  }

  add(bits: number): void {
    if (has(this.words, bits)) return
    const at = bits % this.words.length
    this.words[at] = (this.words[at] as number) | maskOf(bits)
    this.tags++
  }
}

export class TagFilter {
  /** The number of (tag, entry) pairs in the partition. */
  pairs = 0
  /** The key hash at which the rebuild of the filter resumes. */
  nextHash = 0
  readonly #memory: MemoryAccount
  #bits = new Bits(TAGS_MIN)
  #next: Bits | undefined
  /**
   * The number of additions while the filter was overfull. An overfull filter cannot tell new tags from known tags, so
   * the next rebuild reserves room for all these additions.
   */
  #unsure = 0

  constructor(memory: MemoryAccount) {
    this.#memory = memory
    memory.add('engine', this.bytes)
  }

  get bytes(): number {
    return this.#bits.words.byteLength + (this.#next?.words.byteLength ?? 0)
  }

  get isFull(): boolean {
    return this.#bits.tags > this.#bits.tagsMax
  }

  /**
   * Returns whether the rebuilt filter has room for far more tags than it holds.
   * @param entries the number of entries in the partition
   */
  isTooLarge(entries: number): boolean {
    return this.#bits.tagsMax > 2 * tagsMaxFor(this.#bits.tags, entries)
  }

  get isRenewing(): boolean {
    return this.#next !== undefined
  }

  /** The bit array that answers queries. `renewed` replaces it with a new array. */
  get words(): Uint32Array {
    return this.#bits.words
  }

  add(tagHash: number): void {
    this.pairs++
    if (this.#bits.tags > 2 * this.#bits.tagsMax) this.#unsure++
    this.#bits.add(hashBits(tagHash))
    this.#next?.add(hashBits(tagHash))
  }

  /**
   * Starts rebuilding the filter, with room for twice the number of tags that the partition may have.
   * @param entries the number of entries in the partition
   */
  renew(entries: number): void {
    const tags = Math.min(this.pairs, this.#bits.tags + this.#unsure)
    this.#next = new Bits(tagsMaxFor(tags, entries))
    this.#memory.add('engine', this.#next.words.byteLength)
    this.nextHash = 0
  }

  /** Adds a tag to the new filter during a rebuild. Called for each tag of the existing entries. */
  found(tagHash: number): void {
    this.#next?.add(hashBits(tagHash))
  }

  /** Switches to the new filter after the rebuild has visited all entries. */
  renewed(): void {
    if (this.#next === undefined) return
    this.#memory.add('engine', -this.#bits.words.byteLength)
    this.#bits = this.#next
    this.#next = undefined
    this.#unsure = 0
  }

  close(): void {
    this.#memory.add('engine', -this.bytes)
  }
}

/**
 * Holds direct references to the bit arrays of all tag filters, indexed by partition, because an invalidation checks
 * every partition. Going through the partition and its filter would touch three more objects, and so cause three more
 * CPU cache misses per partition.
 */
export class TagFilters {
  readonly #words: (Uint32Array | undefined)[] = []

  /**
   * Updates the reference to a partition's filter. Call this method when the filter is created or rebuilt, and when the
   * partition is removed.
   */
  set(partition: number, filter: TagFilter | undefined): void {
    while (this.#words.length <= partition) this.#words.push(undefined)
    this.#words[partition] = filter?.words
  }

  /**
   * Returns whether an entry of the partition may carry the tag. False positives are possible, but false negatives are
   * not.
   */
  mayHave(partition: number, tagHash: number): boolean {
    const words = this.#words[partition]
    return words !== undefined && has(words, hashBits(tagHash))
  }

  /**
   * Finds the partitions that may contain any of the tags. This is the bulk form of `mayHave`, for hundreds of
   * partitions.
   * @returns the indexes of those partitions in `partitions`
   */
  select(partitions: Int32Array, tagHashes: readonly number[]): number[] {
    const selected: number[] = []
    for (const tagHash of tagHashes) {
      const bits = hashBits(tagHash)
      const mask = maskOf(bits)
      for (let at = 0; at < partitions.length; at++) {
        const words = this.#words[partitions[at] as number]
        if (words !== undefined && ((words[bits % words.length] as number) & mask) === mask) selected.push(at)
      }
    }
    return tagHashes.length === 1 ? selected : [...new Set(selected)].sort((a, b) => a - b)
  }
}

function has(words: Uint32Array, bits: number): boolean {
  const mask = maskOf(bits)
  return ((words[bits % words.length] as number) & mask) === mask
}

function tagsMaxFor(tags: number, entries: number): number {
  return Math.max(TAGS_MIN, 2 * tags, entries / ENTRIES_PER_TAG)
}

/**
 * Returns the five bits that a tag sets in its word. The multiplication mixes the hash, so that the mask is independent
 * of the word's index. JavaScript takes shift counts modulo 32.
 */
function maskOf(bits: number): number {
  const spread = Math.imul(bits, 0x9e37_79b1)
  let mask = 0
  for (let shift = 7; shift < 32; shift += 5) mask |= 1 << (spread >>> shift)
  return mask
}
