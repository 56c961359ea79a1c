/**
 * Finds the entries of one partition that carry a tag.
 *
 * The index is a sorted sequence of (tag, entry) pairs. Each tag is represented by 26 bits of its hash. The sequence is
 * divided into leaves, and no call works on more than two leaves.
 *
 * A leaf is one array of runs, and each run is a tag followed by the numbers of its entries. An entry therefore takes 4
 * bytes for each tag that it shares with other entries, and 8 bytes for a unique tag. New pairs first go into the
 * leaf's unsorted tail. The tail is merged into the runs once it reaches a sixteenth of the leaf's size.
 *
 * Removing an entry leaves its pairs in the index, so callers must check each entry that the index returns. Once half
 * of the pairs may be outdated, additions pay for one pass over all pairs, a few at a time. The pass marks the outdated
 * pairs, and the next merge of their leaf drops them.
 */

import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { VISITED_PER_STEP } from '../kernel/timing/work-scheduler.ts'
import { ENTRY_BITS, type EntryIndex } from './entry-table.ts'

const HASH_SHIFT = 6
const ENTRIES = 2 ** ENTRY_BITS
/** The bit that marks a word as a tag, which starts a run of entry numbers. */
const TAG = 0x8000_0000
/** The bit that marks an entry number as outdated. */
const OUTDATED = 0x4000_0000
/** One step of the pass over all pairs runs after this many additions. The index grows by an eighth during the pass. */
const ADDITIONS_PER_STEP = VISITED_PER_STEP / 8
const TAIL_MIN = 16
const TAIL_SHIFT = 4
/** A leaf is split when it holds more than this many (tag, entry) pairs. */
const LEAF_PAIRS_MAX = 4096
/** The cursor value that means that there are no more entries. It is higher than any entry number. */
export const TAGGED_END: number = ENTRIES

/** Whether the entry carries a tag with these 26 bits of hash. */
export type CarriesHash = (e: EntryIndex, hashBits: number) => boolean

/** A scratch buffer for one merge at a time. All partitions share it, so that a merge allocates only its result. */
export class MergeSpace {
  #words: Uint32Array = new Uint32Array(0)

  take(length: number): Uint32Array {
    if (this.#words.length < length) this.#words = new Uint32Array(2 * length)
    return this.#words
  }
}

/** One range of the sorted (tag, entry) pairs. A pair is encoded as the number `hashBits * ENTRIES + entry`. */
class Leaf {
  /** The lower bound of this leaf's pairs. The exclusive upper bound is `first` of the next leaf. */
  readonly first: number
  /** The sorted pairs, as one run per tag: the word `TAG` plus the hash bits, then the entries in ascending order. */
  readonly runs: Uint32Array
  /** The number of pairs in `runs`. */
  readonly pairs: number
  /** The newest pairs, which are unsorted and not yet merged into `runs`. */
  readonly tail: Float64Array
  waiting = 0

  constructor(first: number, runs: Uint32Array, pairs: number, oldTail?: Float64Array) {
    this.first = first
    this.runs = runs
    this.pairs = pairs
    const length = Math.max(TAIL_MIN, pairs >>> TAIL_SHIFT)
    this.tail = oldTail?.length === length ? oldTail : new Float64Array(length)
  }

  get bytes(): number {
    return this.runs.byteLength + this.tail.byteLength
  }

  /** Returns the index in `runs` at which the tag's run starts, or `runs.length` if the tag is absent. */
  find(tag: number): number {
    const { runs } = this
    let low = 0
    for (let high = runs.length; low < high;) {
      let start = (low + high) >>> 1
      while ((runs[start] as number) < TAG) start--
      const held = runs[start] as number
      if (held === tag) return start
      if (held > tag) high = start
      else for (low = start + 1; low < high && (runs[low] as number) < TAG;) low++
    }
    return runs.length
  }
}

export class TagIndex {
  readonly #memory: MemoryAccount
  readonly #space: MergeSpace
  readonly #carries: CarriesHash
  readonly #leaves: Leaf[] = []
  #bytes = 0
  /** The number of pairs in the `runs` of all leaves. */
  #pairs = 0
  #dead = 0
  #additions = 0
  /** The pair at which the search for outdated pairs continues, or undefined if no search is under way. */
  #uncheckedFrom: number | undefined

  constructor(memory: MemoryAccount, space: MergeSpace, carries: CarriesHash) {
    this.#memory = memory
    this.#space = space
    this.#carries = carries
    this.#replace(0, [new Leaf(0, new Uint32Array(0), 0)])
  }

  get bytes(): number {
    return this.#bytes
  }

  add(tagHash: number, e: EntryIndex): void {
    const pair = hashBits(tagHash) * ENTRIES + e
    const at = this.#leafOf(pair)
    const leaf = this.#leaves[at] as Leaf
    leaf.tail[leaf.waiting++] = pair
    if (leaf.waiting === leaf.tail.length) this.#merge(at)
    if (++this.#additions < ADDITIONS_PER_STEP) return
    this.#additions = 0
    if (this.#uncheckedFrom === undefined && this.#dead * 2 > this.#pairs) {
      this.#uncheckedFrom = 0
      this.#dead = 0
    }
    if (this.#uncheckedFrom !== undefined) this.#uncheckedFrom = this.#markOutdated(this.#uncheckedFrom)
  }

  /**
   * Raises the estimated number of outdated (tag, entry) pairs after an entry with `tagCount` tags was removed or
   * replaced.
   */
  removed(tagCount: number): void {
    this.#dead += tagCount
  }

  /**
   * Calls `visit` for the entries that may carry the tag, starting at entry `from`, until `visit` returns true. Each
   * call of `some` covers at most one leaf of the index. The same entry may be visited twice.
   * @param sortedMax the most entries to visit, besides those of the leaf's unsorted tail
   * @returns the `from` for the next call, or TAGGED_END if no entries remain. If `visit` returned true, `from` is
   * returned unchanged.
   */
  some(tagHash: number, from: EntryIndex, sortedMax: number, visit: (e: EntryIndex) => boolean): EntryIndex {
    const bits = hashBits(tagHash)
    const base = bits * ENTRIES
    const index = this.#leafOf(base + from)
    const leaf = this.#leaves[index] as Leaf
    const { runs, tail, waiting } = leaf
    let end = Math.min(TAGGED_END, (this.#leaves[index + 1]?.first ?? Number.POSITIVE_INFINITY) - base)
    let left = sortedMax
    for (let at = leaf.find(TAG + bits) + 1; at < runs.length && (runs[at] as number) < TAG; at++) {
      const e = runs[at] as number
      if (e < from || e >= OUTDATED) continue
      if (left-- === 0) {
        end = e
        break
      }
      if (visit(e)) return from
    }
    for (let i = 0; i < waiting; i++) {
      const e = (tail[i] as number) - base
      if (e >= from && e < end && visit(e)) return from
    }
    return end
  }

  close(): void {
    this.#memory.add('engine', -this.#bytes)
  }

  #leafOf(pair: number): number {
    let [low, high] = [0, this.#leaves.length - 1]
    while (low < high) {
      const middle = (low + high + 1) >>> 1
      if ((this.#leaves[middle] as Leaf).first <= pair) low = middle
      else high = middle - 1
    }
    return low
  }

  /**
   * Checks a few pairs from the pair `from` on, and marks those whose entry is gone or no longer carries the tag. A check
   * reads the entry's record, so checking a whole leaf would take milliseconds.
   * @returns the next pair to check, or undefined after the last leaf
   */
  #markOutdated(from: number): number | undefined {
    const index = this.#leafOf(from)
    const { runs } = this.#leaves[index] as Leaf
    let left = VISITED_PER_STEP
    for (let at = 0, bits = 0; at < runs.length; at++) {
      const word = runs[at] as number
      if (word >= TAG) bits = word - TAG
      if (word >= OUTDATED || bits * ENTRIES + word < from) continue
      if (left-- === 0) return bits * ENTRIES + word
      if (!this.#carries(word, bits)) runs[at] = OUTDATED + word
    }
    const next = this.#leaves[index + 1]?.first
    this.#merge(index)
    return next
  }

  /** Merges a leaf's unsorted new pairs into its sorted pairs, and drops duplicates and the pairs marked as outdated. */
  #merge(index: number): void {
    const leaf = this.#leaves[index] as Leaf
    const old = leaf.runs
    const runs = this.#space.take(old.length + 2 * leaf.waiting + 1)
    let [length, pairs, last, split] = [0, 0, 0, 0]
    const half = leaf.pairs > LEAF_PAIRS_MAX ? leaf.pairs >>> 1 : -1
    const append = (tag: number, e: EntryIndex): void => {
      if (tag === last && runs[length - 1] === e) return
      if (pairs === half) split = length
      if (tag !== last || pairs === half) runs[length++] = last = tag
      runs[length++] = e
      pairs++
    }
    let [at, tag] = [0, 0]
    /** Appends the existing pairs up to the pair (`endTag`, `endEntry`). */
    const appendBefore = (endTag: number, endEntry: EntryIndex): void => {
      for (; at < old.length; at++) {
        const word = old[at] as number
        if (word >= TAG) tag = word
        if (word >= OUTDATED) continue
        if (tag > endTag || (tag === endTag && word > endEntry)) return
        append(tag, word)
      }
    }
    for (const pair of leaf.tail.subarray(0, leaf.waiting).sort()) {
      const bits = Math.floor(pair / ENTRIES)
      const e = pair - bits * ENTRIES
      appendBefore(TAG + bits, e)
      append(TAG + bits, e)
    }
    appendBefore(Number.POSITIVE_INFINITY, 0)
    if (split > 0) {
      const middle = ((runs[split] as number) - TAG) * ENTRIES + (runs[split + 1] as number)
      const lower = new Leaf(leaf.first, runs.slice(0, split), half)
      this.#replace(index, [lower, new Leaf(middle, runs.slice(split, length), pairs - half)])
    } else if (pairs === 0 && index > 0) this.#replace(index, [])
    else this.#replace(index, [new Leaf(leaf.first, runs.slice(0, length), pairs, leaf.tail)])
  }

  #replace(index: number, leaves: readonly Leaf[]): void {
    const [old] = this.#leaves.splice(index, 1, ...leaves)
    const bytes = leaves.reduce((sum, leaf) => sum + leaf.bytes, -(old?.bytes ?? 0))
    this.#pairs += leaves.reduce((sum, leaf) => sum + leaf.pairs, -(old?.pairs ?? 0))
    this.#bytes += bytes
    this.#memory.add('engine', bytes)
  }
}

/** The part of a tag's hash that the index contains. */
export function hashBits(tagHash: number): number {
  return tagHash >>> HASH_SHIFT
}
