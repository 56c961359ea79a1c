/**
 * Finds the entries of one partition that carry a tag.
 *
 * The index is one sorted array of runs: a tag, 26 bits of its hash, and the numbers of its entries. So an entry takes 4
 * bytes for each tag that it shares with others, and 8 for one of its own. The newest pairs of a tag and an entry wait in
 * a tail, which is merged once it is an eighth of all.
 *
 * Pairs are not removed with their entries: callers check each candidate. Once half of the pairs may be dead, a merge
 * removes those that are.
 *
 * An invalidation asks the index of every partition, and most do not have the tag. A Bloom filter of two bytes per tag
 * tells them by one word. Each merge builds it anew.
 */

import type { MemoryAccount } from '../kernel/memory-account.ts'
import { ENTRY_BITS, type EntryIndex } from './entry-table.ts'

const HASH_SHIFT = 6
const ENTRIES = 2 ** ENTRY_BITS
/** Marks the start of a run. */
const TAG = 0x8000_0000
const TAIL_MIN = 16

/** Whether the entry carries a tag with these 26 bits of hash. */
export type CarriesHash = (e: EntryIndex, hashBits: number) => boolean

/** Room for one merge at a time, shared by all partitions, so that a merge allocates no more than its result. */
export class MergeSpace {
  #words: Uint32Array = new Uint32Array(0)

  take(length: number): Uint32Array {
    if (this.#words.length < length) this.#words = new Uint32Array(2 * length)
    return this.#words
  }
}

export class TagIndex {
  readonly #memory: MemoryAccount
  readonly #space: MergeSpace
  readonly #carries: CarriesHash
  /** `TAG` plus the hash bits, then the entries in ascending order; the next tag. */
  #runs: Uint32Array = new Uint32Array(0)
  #pairs = 0
  /** Hash bits times `ENTRIES` plus the entry, in no order. */
  #tail: Float64Array = new Float64Array(TAIL_MIN)
  #waiting = 0
  #dead = 0
  /** Each tag sets three bits of one word. */
  #filter: Uint32Array = new Uint32Array(filterWords(TAIL_MIN))

  constructor(memory: MemoryAccount, space: MergeSpace, carries: CarriesHash) {
    this.#memory = memory
    this.#space = space
    this.#carries = carries
    memory.add('engine', this.bytes)
  }

  get bytes(): number {
    return this.#runs.byteLength + this.#tail.byteLength + this.#filter.byteLength
  }

  add(tagHash: number, e: EntryIndex): void {
    this.#admit(hashBits(tagHash))
    this.#tail[this.#waiting++] = hashBits(tagHash) * ENTRIES + e
    if (this.#waiting === this.#tail.length) this.#merge()
  }

  /** An entry with this many tags was removed or replaced. */
  removed(tagCount: number): void {
    this.#dead += tagCount
  }

  /** False if no entry carries the tag. */
  mayHave(tagHash: number): boolean {
    const bits = hashBits(tagHash)
    const mask = filterMask(bits)
    return ((this.#filter[bits % this.#filter.length] as number) & mask) === mask
  }

  /** Visits the entries that may carry the tag, until `visit` returns true. The same entry may occur twice. */
  some(tagHash: number, visit: (e: EntryIndex) => boolean): void {
    const runs = this.#runs
    const bits = hashBits(tagHash)
    for (let at = this.#find(TAG + bits) + 1; at < runs.length && (runs[at] as number) < TAG; at++)
      if (visit(runs[at] as number)) return
    const from = bits * ENTRIES
    for (let i = 0; i < this.#waiting; i++) {
      const pair = this.#tail[i] as number
      if (pair >= from && pair < from + ENTRIES && visit(pair - from)) return
    }
  }

  close(): void {
    this.#memory.add('engine', -this.bytes)
  }

  #admit(bits: number): void {
    const at = bits % this.#filter.length
    this.#filter[at] = (this.#filter[at] as number) | filterMask(bits)
  }

  /** Where the run of the tag starts, or the length of all runs. */
  #find(tag: number): number {
    const runs = this.#runs
    let low = 0
    for (let high = runs.length; low < high; ) {
      let start = (low + high) >>> 1
      while ((runs[start] as number) < TAG) start--
      const held = runs[start] as number
      if (held === tag) return start
      if (held > tag) high = start
      else for (low = start + 1; low < high && (runs[low] as number) < TAG; ) low++
    }
    return runs.length
  }

  /** Merges the tail into the runs, without repeated pairs, and without dead ones if there may be many. */
  #merge(): void {
    const { bytes } = this
    const old = this.#runs
    const carries = this.#dead * 2 > this.#pairs + this.#waiting ? this.#carries : undefined
    if (carries !== undefined) this.#dead = 0
    const runs = this.#space.take(old.length + 2 * this.#waiting)
    let [length, pairs, last] = [0, 0, 0]
    const append = (tag: number, e: EntryIndex): void => {
      if (tag === last && runs[length - 1] === e) return
      if (carries !== undefined && !carries(e, tag - TAG)) return
      if (tag !== last) runs[length++] = last = tag
      runs[length++] = e
      pairs++
    }
    let [at, tag] = [0, 0]
    /** Appends the old pairs before this one. */
    const appendBefore = (endTag: number, endEntry: EntryIndex): void => {
      for (; at < old.length; at++) {
        const word = old[at] as number
        if (word >= TAG) tag = word
        else if (tag > endTag || (tag === endTag && word > endEntry)) return
        else append(tag, word)
      }
    }
    for (const pair of this.#tail.subarray(0, this.#waiting).sort()) {
      const bits = Math.floor(pair / ENTRIES)
      const e = pair - bits * ENTRIES
      appendBefore(TAG + bits, e)
      append(TAG + bits, e)
    }
    appendBefore(Number.POSITIVE_INFINITY, 0)
    this.#runs = runs.slice(0, length)
    this.#pairs = pairs
    this.#waiting = 0
    const tailLength = Math.max(TAIL_MIN, pairs >>> 3)
    if (tailLength !== this.#tail.length) this.#tail = new Float64Array(tailLength)
    this.#filter = new Uint32Array(filterWords(length - pairs))
    for (const word of this.#runs) if (word >= TAG) this.#admit(word - TAG)
    this.#memory.add('engine', this.bytes - bytes)
  }
}

function filterWords(tags: number): number {
  return Math.max(TAIL_MIN, tags) >>> 1
}

/** Shifts count modulo 32. */
function filterMask(bits: number): number {
  return (1 << (bits >>> 11)) | (1 << (bits >>> 16)) | (1 << (bits >>> 21))
}

/** The part of a tag's hash that the index contains. */
export function hashBits(tagHash: number): number {
  return tagHash >>> HASH_SHIFT
}
