/**
 * Stores records in append-only segments and compacts the segments (Rosenblum & Ousterhout, "The Design and
 * Implementation of a Log-Structured File System", 1991; RAMCloud applies the design to memory).
 *
 * A record's location is a 32-bit word address, with the segment number in the high bits and the word offset in the low
 * bits. A log therefore holds up to 16 GiB. A record is live if its entry points to it, and live words are counted per
 * segment. Compaction picks the full segment with the fewest live words, copies its live records (the survivors) to a
 * survivor segment, and frees the old segment.
 *
 * - Dead words stay below a tenth of the log plus two segments. To maintain this bound, each append compacts a bounded
 *   multiple of its own size, so no append waits for a whole compaction.
 * - The unused end of a full segment, where the next record did not fit, does not count as dead, because compaction
 *   would leave a similar gap.
 * - Survivors have their own segment, because long-lived records tend to stay live, which keeps their segments full.
 * - One segment is reserved for survivors, so that compaction works when memory is full. Compacting one segment needs
 *   at most one new segment, and frees one segment.
 */

import { CacheError } from '../kernel/errors.ts'
import { ENTRIES_MAX, type EntryIndex, type EntryTable } from './entry-table.ts'
import { invariant } from './invariant.ts'
import { RECORD_ENTRY, recordWords } from './record.ts'
import { memoryFull, type Segment, type SegmentPool } from './segment-pool.ts'

/** Compaction starts when dead records exceed this fraction of the log plus two segments. */
const DEAD_SHARE = 0.1
/** Replaces `DEAD_SHARE` while memory is short. */
const DEAD_SHARE_PRESSED = 0.05
/** After an append, compaction may visit or copy `PAY_FACTOR` words per appended word, plus `PAY_WORDS` words. */
const PAY_FACTOR = 12
const PAY_WORDS = 64
/** The maximum compaction work, in segments, that is done to free memory before an append is refused. */
const LAST_RESORT_SEGMENTS = 4
const LAST_RESORT_DEAD_SHARE = 0.03
const NO_SEGMENT = -1
const WORD_NUMBERS = 2 ** 32
/**
 * An upper bound on the log space, in 32-bit words, that one batch of writes needs. The bound covers the new records,
 * the unused ends of segments, and the records that compaction copies meanwhile.
 */
const BATCH_WORDS_MAX = 2 ** 22

export class MemoryLog {
  /** The segments, indexed by segment number. Use `wordsAt` and `bytesAt` to read them. */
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
  /** The total size of all live and dead records, in words. */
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
  /** The size of the segments in use, excluding the segment reserved for compaction. */
  get usedBytes(): number {
    return this.#used * this.#segmentWords * 4
  }
  /** The size of the spare segment into which compaction can copy live records when memory is full. */
  get reservedBytes(): number {
    return this.#reserve?.bytes.length ?? 0
  }
  /** Bytes of dead records. They cannot be reused before they are compacted. */
  get deadBytes(): number {
    return this.#deadWords() * 4
  }
  /** The size of the dead records, plus the free space in the segments that are being appended to. */
  get unusedBytes(): number {
    return (this.#deadWords() + this.#room(this.#head) + this.#room(this.#survivors)) * 4
  }
  /** Bytes copied by compaction so far. */
  get movedBytes(): number {
    return this.#moved * 4
  }

  /** Returns the segment that contains `location`, as an array of words. The record begins at `wordOf(location)`. */
  wordsAt(location: number): Uint32Array {
    return this.#words[location >>> this.#shift] as Uint32Array
  }
  bytesAt(location: number): Uint8Array {
    return (this.#segments[location >>> this.#shift] as Segment).bytes
  }
  wordOf(location: number): number {
    return location & this.#mask
  }

  /** Returns one 32-bit word from the header of the entry's log record. */
  field(e: EntryIndex, word: number): number {
    const location = this.#table.location(e)
    return this.wordsAt(location)[this.wordOf(location) + word] as number
  }

  /** Ensures that the next append of `count` words succeeds. @throws CacheError OVERLOADED */
  prepare(count: number): void {
    if (this.#hasRoom(this.#head, count)) return
    // Refuse to grow beyond the log's address space. One segment of that space is kept free, so that compaction can
    // always open a segment.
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
      const worked = this.#isWorthCompacting ? this.compact(Math.min(budget, this.#segmentWords)) : 0
      const segment = this.#openSegment(this.#pool.take())
      if (segment !== NO_SEGMENT) {
        this.#setHead(segment)
        return
      }
      // As a last resort, take over the segment that compaction is filling, and append new records there. This is
      // allowed only if compaction still has its spare segment to use instead.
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

  /**
   * Checks that there is room for a batch of `count` entries. The caller then stores the batch inside `overdraw`, which
   * suspends the memory limit so that the batch cannot fail halfway.
   * @throws CacheError OVERLOADED
   */
  admitBatch(count: number): void {
    const { memory } = this.#pool
    const words = (this.#used + 2) * this.#segmentWords + BATCH_WORDS_MAX
    if (words > WORD_NUMBERS || this.#table.count + count >= ENTRIES_MAX)
      throw new CacheError('OVERLOADED', `a node holds at most 16 GiB and ${ENTRIES_MAX} entries; add nodes`)
    if (memory.mayOverdraw()) return
    this.reclaim()
    if (!memory.mayOverdraw()) throw memoryFull(memory)
  }

  /** Runs `change` with the memory limit suspended. The change must belong to a batch that passed `admitBatch`. */
  overdraw(change: () => void): void {
    this.#pool.memory.overdraw(change)
  }

  /**
   * Tries to get back below the memory limit by compacting a few segments. Call this method for an allocation that must
   * proceed even though memory is full.
   */
  reclaim(): void {
    for (
      let left = LAST_RESORT_SEGMENTS;
      left > 0 && this.#isWorthCompacting && !this.#pool.memory.makeRoom(1);
      left--
    )
      this.compact(this.#segmentWords)
  }

  /**
   * Whether enough records are dead to make emergency compaction worthwhile. If not, a write that finds no room is
   * refused immediately, instead of paying for a compaction that would free almost nothing.
   */
  get #isWorthCompacting(): boolean {
    return this.#deadWords() > (this.#used * LAST_RESORT_DEAD_SHARE + 1) * this.#segmentWords
  }

  /** Allocates a record of `count` words for the caller to fill, and returns its location. Call `prepare` first. */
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

  /** Runs an amount of compaction proportional to an append of `count` words, if compaction is due. */
  compactAfterAppend(count: number): void {
    if (this.needsCompaction) this.compact(count * PAY_FACTOR + PAY_WORDS)
  }

  get needsCompaction(): boolean {
    if (this.#pool.isExhausted && this.#isWorthCompacting) return true
    const share = this.#pool.memory.level === 'normal' ? DEAD_SHARE : DEAD_SHARE_PRESSED
    return this.#deadWords() > (this.#used * share + 2) * this.#segmentWords
  }

  /**
   * Compacts until about `wordsMax` words have been visited or copied, or nothing more can be freed.
   * @returns the number of words visited or copied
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
        // Count a fixed amount of work per record, because even a dead record costs a look-up of its entry.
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

  /**
   * Chooses the next segment to compact, which is the full segment with the least live data. Returns false if
   * compaction would free nothing.
   */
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

  /** Scans the segments and yields the live records. Only tests use this method. */
  *liveRecords(): Generator<{ location: number; words: number }> {
    for (let segment = 0; segment < this.#segments.length; segment++) {
      const words = this.#words[segment]
      if (words === undefined) continue
      const filled = this.#filledWords[segment] as number
      for (let at = 0; at < filled;) {
        const count = recordWords(words, at)
        const location = segment * this.#segmentWords + at
        if (this.#table.location(words[at] as number) === location) yield { location, words: count }
        at += count
      }
    }
  }
}
