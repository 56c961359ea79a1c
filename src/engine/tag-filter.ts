/**
 * Tells that no entry of a partition carries a tag. An invalidation asks every partition, and most do not have the tag.
 *
 * It is a Bloom filter in which each tag sets five bits of one word, with 20 to 40 bits for each tag. That is generous, because
 * a node asks hundreds of filters for each tag, and every wrong answer costs a search of an index. Every replica has
 * one, so a new primary can answer before it has indexed its entries. Tags are never taken out. A filter that is full is
 * replaced by one that a walk through the partition fills; until that is complete, the old one answers.
 */

import type { MemoryAccount } from '../kernel/memory-account.ts'
import { hashBits } from './tag-index.ts'

const TAGS_PER_WORD = 1.6
const TAGS_MIN = 48
/** A walk visits at most so many entries for each tag that was added since the last one. */
const ENTRIES_PER_TAG = 32

class Bits {
  readonly words: Uint32Array
  readonly tagsMax: number
  /** Those that changed a bit. */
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
  /** The tags of all entries, counted for each entry. */
  pairs = 0
  /** The hash at which the walk goes on. */
  nextHash = 0
  readonly #memory: MemoryAccount
  #bits = new Bits(TAGS_MIN)
  #next: Bits | undefined
  /** Tags that the filter seemed to have when it was full already. They may have been new. */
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

  /** Whether it was made for far more tags than its walk has found. @param entries of the partition */
  isTooLarge(entries: number): boolean {
    return this.#bits.tagsMax > 2 * tagsMaxFor(this.#bits.tags, entries)
  }

  get isRenewing(): boolean {
    return this.#next !== undefined
  }

  /** The bits that answer, until `renewed`. */
  get words(): Uint32Array {
    return this.#bits.words
  }

  add(tagHash: number): void {
    this.pairs++
    if (this.#bits.tags > 2 * this.#bits.tagsMax) this.#unsure++
    this.#bits.add(hashBits(tagHash))
    this.#next?.add(hashBits(tagHash))
  }

  /** Begins a filter with room for twice the tags that there may be. @param entries of the partition */
  renew(entries: number): void {
    const tags = Math.min(this.pairs, this.#bits.tags + this.#unsure)
    this.#next = new Bits(tagsMaxFor(tags, entries))
    this.#memory.add('engine', this.#next.words.byteLength)
    this.nextHash = 0
  }

  /** The walk has found the tag. */
  found(tagHash: number): void {
    this.#next?.add(hashBits(tagHash))
  }

  /** The walk has seen all entries. */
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
 * The bits of all filters, by partition. The way to them through a partition and its filter has three more objects, and
 * an invalidation would miss the CPU cache at each, for every partition.
 */
export class TagFilters {
  readonly #words: (Uint32Array | undefined)[] = []

  /** To be called when a partition gets its filter, has renewed it, or is no longer held. */
  set(partition: number, filter: TagFilter | undefined): void {
    while (this.#words.length <= partition) this.#words.push(undefined)
    this.#words[partition] = filter?.words
  }

  /** False if no entry of the partition carries the tag. */
  mayHave(partition: number, tagHash: number): boolean {
    const words = this.#words[partition]
    return words !== undefined && has(words, hashBits(tagHash))
  }

  /** As `mayHave`, for hundreds of partitions. @returns the positions of those that may have one of the tags */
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

/** The multiplication spreads the bits, so that the mask does not depend on the word. Shifts count modulo 32. */
function maskOf(bits: number): number {
  const spread = Math.imul(bits, 0x9e37_79b1)
  let mask = 0
  for (let shift = 7; shift < 32; shift += 5) mask |= 1 << (spread >>> shift)
  return mask
}
