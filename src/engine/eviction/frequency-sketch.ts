/**
 * Estimates how often keys were used recently, with a count-min sketch (Cormode and Muthukrishnan, 2005) of four rows
 * of 4-bit counters. The sketch has 16 counters (8 bytes) per entry of the region, rounded up to a power of two. All
 * counters are halved after ten uses per entry, so that old popularity fades. A large sketch is halved incrementally.
 *
 * The rows are interleaved word by word, and the low bits of a hash select a counter. The sketch can therefore double
 * in size by repeating its content, which preserves both its estimates and its errors. While a region fills for the
 * first time, the sketch is reset instead, because the errors of many doublings would add up.
 */

import type { MemoryAccount } from '../../kernel/memory/memory-account.ts'
import { NO_WORDS, RETRY_ENTRIES, replaceWords } from './charged-words.ts'

const ROWS = 4
const COUNT_MAX = 15
const WORDS_PER_ENTRY = 2
const USES_PER_ENTRY = 10
const ENTRIES_MIN = 64
const ENTRIES_MAX = 2 ** 22
const HALVED_WORDS_PER_USE = 4096

export class FrequencySketch {
  readonly #memory: MemoryAccount
  #words = NO_WORDS
  /** The number of entries requested by the last resize, even if the allocation failed. */
  #wantedEntries = 0
  #fitsToRetry = 0
  #hasAged = false
  #uses = 0
  #usesMax = 0
  /**
   * The progress of the incremental halving of all counters. The counters in the words below this index have not been
   * halved yet.
   */
  #unhalvedWords = 0

  constructor(memory: MemoryAccount) {
    this.#memory = memory
  }

  get heldBytes(): number {
    return this.#words.byteLength
  }

  /** Resizes the sketch for a region with the given number of entries. Shrinking discards all counts. */
  fit(entries: number): void {
    const bounded = Math.min(ENTRIES_MAX, Math.max(ENTRIES_MIN, entries))
    const mustRetry = this.#fitsToRetry > 0 && --this.#fitsToRetry === 0
    if (mustRetry || bounded > this.#wantedEntries || 8 * bounded <= this.#wantedEntries)
      this.#resize(2 ** (32 - Math.clz32(bounded - 1)))
    this.#usesMax = USES_PER_ENTRY * Math.min(bounded, this.#words.length / WORDS_PER_ENTRY)
  }

  count(hash: number): void {
    const words = this.#words
    if (words.length === 0) return
    let isCounted = false
    for (let row = 0; row < ROWS; row++) {
      const mixed = mix(hash, row)
      const at = this.#wordOf(mixed, row)
      const shift = shiftOf(mixed)
      if ((((words[at] as number) >>> shift) & COUNT_MAX) === COUNT_MAX) continue
      words[at] = (words[at] as number) + (1 << shift)
      isCounted = true
    }
    if (isCounted && ++this.#uses >= this.#usesMax) {
      this.#uses >>>= 1
      this.#hasAged = true
      this.#unhalvedWords = words.length
    }
    if (this.#unhalvedWords > 0) this.#halveSome()
  }

  /** Returns the key's estimated use count, from 0 to 15. Hash collisions can make it too high, but never too low. */
  estimate(hash: number): number {
    if (this.#words.length === 0) return 0
    let least = COUNT_MAX
    for (let row = 0; row < ROWS; row++) {
      const mixed = mix(hash, row)
      least = Math.min(
        least,
        ((this.#words[this.#wordOf(mixed, row)] as number) >>> shiftOf(mixed)) & COUNT_MAX,
      )
    }
    return least
  }

  close(): void {
    this.#resize(0)
  }

  #resize(entries: number): void {
    this.#wantedEntries = entries
    const old = this.#words
    let words = replaceWords(this.#memory, old, WORDS_PER_ENTRY * entries)
    this.#fitsToRetry = words === undefined ? RETRY_ENTRIES : 0
    // If the first allocation fails, try smaller sizes. Without a sketch, all keys would have equal frequencies and
    // W-TinyLFU would admit no new key.
    for (let fewer = entries / 2; words === undefined && old.length === 0 && fewer >= ENTRIES_MIN; fewer /= 2)
      words = replaceWords(this.#memory, old, WORDS_PER_ENTRY * fewer)
    if (words === undefined) return
    this.#words = words
    this.#unhalvedWords = 0
    if (this.#hasAged && old.length < words.length)
      for (let at = 0; at < words.length; at += old.length) words.set(old, at)
    else this.#uses = 0
    this.#hasAged = false
  }

  #wordOf(mixed: number, row: number): number {
    return (((mixed >>> 3) * ROWS) & (this.#words.length - 1)) + row
  }

  #halveSome(): void {
    const words = this.#words
    const start = Math.max(0, this.#unhalvedWords - HALVED_WORDS_PER_USE)
    for (let at = start; at < this.#unhalvedWords; at++)
      words[at] = ((words[at] as number) >>> 1) & 0x7777_7777
    this.#unhalvedWords = start
  }
}

/**
 * Derives a separate hash for each row of the sketch. The key's hash depends on a secret, so an attacker cannot choose
 * keys that share counters.
 */
function mix(hash: number, row: number): number {
  const once = Math.imul(hash + Math.imul(row, 0x9e37_79b9), 0x85eb_ca6b)
  const twice = Math.imul(once ^ (once >>> 15), 0xc2b2_ae35)
  return twice ^ (twice >>> 16)
}

/** Returns the bit offset of the 4-bit counter within its word. */
function shiftOf(mixed: number): number {
  return (mixed & 7) << 2
}
