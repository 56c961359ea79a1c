/**
 * Stores records in append-only segments and compacts them (Rosenblum & Ousterhout, "The Design and Implementation of a
 * Log-Structured File System", 1991; for memory, RAMCloud).
 *
 * A location is a 32-bit word number: the segment in the high bits, the word in it in the low ones. So a log holds up
 * to 16 GiB. Live words are counted per segment. Compaction takes the full segment with the fewest live words, copies
 * its live records to a survivor segment, and frees it. A record is live if its entry points to it.
 *
 * - Dead words stay below a tenth of the log plus two segments. Each append pays for that by compacting a bounded
 *   multiple of its own size, so no append waits for a whole compaction.
 * - The end of a full segment, in which the next record did not fit, is not dead: compaction would leave another one.
 * - Survivors have their own segment: records that lived long tend to live on, and their segments stay full.
 * - One segment is reserved for survivors, so compaction works when memory is full. Compacting one segment needs at
 *   most one new segment, and frees one.
 */

import { CacheError } from '../kernel/errors.ts'
import { ENTRIES_MAX, type EntryIndex, type EntryTable } from './entry-table.ts'
import { invariant } from './invariant.ts'
import { RECORD_ENTRY, recordWords } from './record.ts'
import { memoryFull, type Segment, type SegmentPool } from './segment-pool.ts'

/** Dead words tolerated, as a share of the log. Two segments are added. */
const DEAD_SHARE = 0.1
/** The same while memory is short. */
const DEAD_SHARE_PRESSED = 0.05
/** Words that compaction may visit or copy for each appended word, and for each append. */
const PAY_FACTOR = 12
const PAY_WORDS = 64
/** Compaction before an append is refused, in segments. */
const LAST_RESORT_SEGMENTS = 4
const LAST_RESORT_DEAD_SHARE = 0.03
const NO_SEGMENT = -1
const WORD_NUMBERS = 2 ** 32
/** The records of a batch, the unused ends of their segments, and survivors take less than this together. */
const BATCH_WORDS_MAX = 2 ** 22

export class MemoryLog {
  /** By segment number; read through `wordsAt` and `bytesAt`. */
  readonly #words: (Uint32Array | undefined)[] = []
  readonly #segments: (Segment | undefined)[] = []
  readonly #liveWords: number[] = []
  readonly #filledWords: number[] = []
  readonly #freeNumbers: number[] = []
  readonly #pool: SegmentPool
  readonly #table: EntryTable
  readonly #segmentWords: number
  readonly #shift: number
  readonly #mask: number
  #head = NO_SEGMENT
  #survivors = NO_SEGMENT
  #reserve: Segment | undefined
  #victim = NO_SEGMENT
  #victimAt = 0
  #used = 0
  #live = 0
  /** Words of records, live or dead. */
  #filled = 0
  #moved = 0

  constructor(pool: SegmentPool, table: EntryTable) {
    this.#pool = pool
    this.#table = table
    this.#segmentWords = pool.segmentBytes >>> 2
    this.#shift = 31 - Math.clz32(this.#segmentWords)
    this.#mask = this.#segmentWords - 1
  }

  get liveBytes(): number {
    return this.#live * 4
  }
  /** Bytes of the segments in use, without the reserved one. */
  get usedBytes(): number {
    return this.#used * this.#segmentWords * 4
  }
  /** Bytes of the segment that is reserved for survivors. */
  get reservedBytes(): number {
    return this.#reserve?.bytes.length ?? 0
  }
  /** Bytes of dead records. They cannot be reused before they are compacted. */
  get deadBytes(): number {
    return this.#deadWords() * 4
  }
  /** Dead bytes, and those that are still free in the open segments. */
  get unusedBytes(): number {
    return (this.#deadWords() + this.#room(this.#head) + this.#room(this.#survivors)) * 4
  }
  /** Bytes copied by compaction so far. */
  get movedBytes(): number {
    return this.#moved * 4
  }

  /** The segment of a location, as words; the record begins at `wordOf(location)`. */
  wordsAt(location: number): Uint32Array {
    return this.#words[location >>> this.#shift] as Uint32Array
  }
  bytesAt(location: number): Uint8Array {
    return (this.#segments[location >>> this.#shift] as Segment).bytes
  }
  wordOf(location: number): number {
    return location & this.#mask
  }

  /** One word of the header of the entry's record. */
  field(e: EntryIndex, word: number): number {
    const location = this.#table.location(e)
    return this.wordsAt(location)[this.wordOf(location) + word] as number
  }

  /** Ensures that the next append of `count` words succeeds. @throws CacheError OVERLOADED */
  prepare(count: number): void {
    if (this.#hasRoom(this.#head, count)) return
    // One segment number is reserved for survivors.
    if ((this.#used + 2) * this.#segmentWords > WORD_NUMBERS) {
      throw new CacheError('OVERLOADED', 'the record log of a node holds at most 16 GiB; add nodes')
    }
    const fresh = this.#openSegment(this.#pool.take())
    if (fresh !== NO_SEGMENT) {
      this.#setHead(fresh)
      return
    }
    let budget = LAST_RESORT_SEGMENTS * this.#segmentWords
    while (budget > 0) {
      const worked = this.#hasGain ? this.compact(Math.min(budget, this.#segmentWords)) : 0
      const segment = this.#openSegment(this.#pool.take())
      if (segment !== NO_SEGMENT) {
        this.#setHead(segment)
        return
      }
      // The survivor segment is used too, as long as compaction has the reserved one to continue.
      if (this.#reserve !== undefined && this.#hasRoom(this.#survivors, count)) {
        const survivors = this.#survivors
        this.#survivors = NO_SEGMENT
        this.#setHead(survivors)
        return
      }
      if (worked === 0) break
      budget -= worked
    }
    throw memoryFull(this.#pool.memory)
  }

  /** Ensures that `overdraw` can store so many entries. @throws CacheError OVERLOADED */
  admitBatch(count: number): void {
    const { memory } = this.#pool
    const words = (this.#used + 2) * this.#segmentWords + BATCH_WORDS_MAX
    if (words > WORD_NUMBERS || this.#table.count + count >= ENTRIES_MAX)
      throw new CacheError('OVERLOADED', `a node holds at most 16 GiB and ${ENTRIES_MAX} entries; add nodes`)
    if (memory.mayOverdraw()) return
    this.reclaim()
    if (!memory.mayOverdraw()) throw memoryFull(memory)
  }

  /** Runs a change of an admitted batch without the memory limit. */
  overdraw(change: () => void): void {
    this.#pool.memory.overdraw(change)
  }

  /** Compacts until the memory is not full. For those who have to take memory whether there is room or not. */
  reclaim(): void {
    for (let left = LAST_RESORT_SEGMENTS; left > 0 && this.#hasGain && !this.#pool.memory.makeRoom(1); left--)
      this.compact(this.#segmentWords)
  }

  /** If there is little to gain, a refusal must be fast, since it repeats for every write. */
  get #hasGain(): boolean {
    return this.#deadWords() > (this.#used * LAST_RESORT_DEAD_SHARE + 1) * this.#segmentWords
  }

  /** Allocates a record of `count` words, which the caller writes. Only after `prepare`. */
  append(count: number): number {
    return this.#appendTo(this.#head, count)
  }

  /** Marks the record of `count` words at `location` as dead. */
  release(location: number, count: number): void {
    const segment = location >>> this.#shift
    this.#live -= count
    const live = (this.#liveWords[segment] as number) - count
    this.#liveWords[segment] = live
    if (live === 0 && segment !== this.#head && segment !== this.#survivors) this.#free(segment)
  }

  /** Pays for an append of `count` words with a proportional slice of compaction, if that is needed. */
  pay(count: number): void {
    if (this.needsCompaction) this.compact(count * PAY_FACTOR + PAY_WORDS)
  }

  get needsCompaction(): boolean {
    if (this.#pool.isExhausted && this.#hasGain) return true
    const share = this.#pool.memory.level === 'normal' ? DEAD_SHARE : DEAD_SHARE_PRESSED
    return this.#deadWords() > (this.#used * share + 2) * this.#segmentWords
  }

  /**
   * Compacts until about `wordsMax` words were visited or copied, or nothing can be gained.
   * @returns the words it worked on
   */
  compact(wordsMax: number): number {
    let work = 0
    while (work < wordsMax) {
      if (this.#victim === NO_SEGMENT && !this.#chooseVictim()) return work
      const victim = this.#victim
      const words = this.#words[victim] as Uint32Array
      const filled = this.#filledWords[victim] as number
      const base = victim * this.#segmentWords
      let at = this.#victimAt
      while (work < wordsMax && at < filled && this.#victim === victim) {
        const count = recordWords(words, at)
        // Even a dead record costs a lookup of its entry.
        work += 8
        if (this.#table.location(words[at + RECORD_ENTRY] as number) === base + at) {
          this.#move(words, at, count)
          work += count
        }
        at += count
        this.#victimAt = at
      }
      if (this.#victim === victim && at >= filled) {
        invariant(this.#liveWords[victim] === 0, 'a compacted segment has live records')
        this.#free(victim)
      }
    }
    return work
  }

  #move(words: Uint32Array, at: number, count: number): void {
    if (!this.#hasRoom(this.#survivors, count)) {
      let segment = this.#pool.take()
      if (segment === undefined) {
        segment = this.#reserve
        this.#reserve = undefined
      }
      const next = this.#openSegment(segment)
      invariant(next !== NO_SEGMENT, 'no segment is left for survivors')
      const full = this.#survivors
      this.#survivors = next
      this.#freeIfDead(full)
    }
    const location = this.#appendTo(this.#survivors, count)
    const target = this.wordsAt(location)
    const to = location & this.#mask
    if (count > 64) target.set(words.subarray(at, at + count), to)
    else for (let i = 0; i < count; i++) target[to + i] = words[at + i] as number
    this.#table.setLocation(words[at + RECORD_ENTRY] as number, location)
    this.#moved += count
    this.release(this.#victim * this.#segmentWords + at, count)
  }

  /** Chooses the full segment with the fewest live words, if compacting it gains anything. */
  #chooseVictim(): boolean {
    let best = NO_SEGMENT
    let bestLive = this.#segmentWords
    for (let segment = 0; segment < this.#liveWords.length; segment++) {
      const live = this.#liveWords[segment] as number
      if (live >= bestLive || segment === this.#head || segment === this.#survivors) continue
      if (this.#words[segment] === undefined) continue
      if ((this.#filledWords[segment] as number) - live <= this.#segmentWords >>> 6) continue
      best = segment
      bestLive = live
    }
    if (best === NO_SEGMENT) return false
    this.#reserve ??= this.#pool.take()
    if (this.#reserve === undefined && this.#room(this.#survivors) < bestLive) return false
    this.#victim = best
    this.#victimAt = 0
    return true
  }

  #deadWords(): number {
    return this.#filled - this.#live
  }

  #room(segment: number): number {
    return segment === NO_SEGMENT ? 0 : this.#segmentWords - (this.#filledWords[segment] as number)
  }

  #hasRoom(segment: number, count: number): boolean {
    return segment !== NO_SEGMENT && (this.#filledWords[segment] as number) + count <= this.#segmentWords
  }

  #appendTo(segment: number, count: number): number {
    const at = this.#filledWords[segment] as number
    this.#filledWords[segment] = at + count
    this.#liveWords[segment] = (this.#liveWords[segment] as number) + count
    this.#live += count
    this.#filled += count
    return segment * this.#segmentWords + at
  }

  #setHead(segment: number): void {
    const full = this.#head
    this.#head = segment
    this.#freeIfDead(full)
    if (this.#reserve === undefined) this.#reserve = this.#pool.take()
  }

  #openSegment(segment: Segment | undefined): number {
    if (segment === undefined) return NO_SEGMENT
    const number = this.#freeNumbers.pop() ?? this.#segments.length
    this.#segments[number] = segment
    this.#words[number] = segment.words
    this.#liveWords[number] = 0
    this.#filledWords[number] = 0
    this.#used++
    return number
  }

  #freeIfDead(segment: number): void {
    if (segment !== NO_SEGMENT && this.#liveWords[segment] === 0) this.#free(segment)
  }

  #free(number: number): void {
    const segment = this.#segments[number] as Segment
    this.#segments[number] = undefined
    this.#words[number] = undefined
    this.#freeNumbers.push(number)
    this.#used--
    this.#filled -= this.#filledWords[number] as number
    if (this.#victim === number) this.#victim = NO_SEGMENT
    if (this.#reserve === undefined) this.#reserve = segment
    else this.#pool.give(segment)
  }

  /** Live records as found in the segments, for tests. */
  *liveRecords(): Generator<{ location: number; words: number }> {
    for (let segment = 0; segment < this.#segments.length; segment++) {
      const words = this.#words[segment]
      if (words === undefined) continue
      const filled = this.#filledWords[segment] as number
      for (let at = 0; at < filled; ) {
        const count = recordWords(words, at)
        const location = segment * this.#segmentWords + at
        if (this.#table.location(words[at] as number) === location) yield { location, words: count }
        at += count
      }
    }
  }
}
