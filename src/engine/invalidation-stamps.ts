/**
 * When tags were invalidated last, for what the log of a partition can't decide: loads that are under way, and reads that
 * name tags which an entry does not carry (docs/internals/replication.md, "Invalidation stamps").
 *
 * A node gives a tag an *invalidation stamp* above all that it knows. An entry has a *write stamp*: the highest
 * invalidation stamp that its primary knew when it was written. It counts as invalidated if the tag's invalidation
 * stamp is above its write stamp. These are Lamport clocks, so no time is compared.
 *
 * Invariants:
 * - `highest` is at least every invalidation stamp and every write stamp that this node holds.
 * - What the table says of a tag only gets stricter. A full bucket drops its lowest invalidation stamp into a *floor*,
 *   which counts for all tags of the bucket. So an entry may be missed, but is never shown wrongly (R122).
 * - Tables merge by maximum, in any order and any number of times.
 *
 * Memory: 28 bytes per row, at most 7 MiB. The table doubles when a bucket is full.
 */

import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { type HashKey, halfSipHash } from '../kernel/hash.ts'
import { KEY_BYTES_MAX } from '../kernel/key.ts'
import type { MemoryAccount } from '../kernel/memory-account.ts'
import { type BrokenRules, keeps } from '../kernel/rule-switch.ts'
import { Freshness } from './freshness.ts'

/** Invalidation stamps and write stamps are below this. */
export const STAMP_END: number = 2 ** 48
/** For `sections`: all rows, not those of some changes. */
export const WHOLE_TABLE = -1

/** The keys that an invalidation stamp concerns, if not all: those that begin with `bytes`, or just that key. */
export interface StampScope {
  readonly bytes: Uint8Array
  readonly isPrefix: boolean
}

const WAYS = 16
const BUCKET_BITS_MAX = 14
const HASHES = 2 ** 32
/**
 * The last invalidation stamp, the last one that leaves no stale entries, and the monotonic time at which those of
 * later ones end.
 */
const [LAST, GONE, END, COLUMNS] = [0, 1, 2, 3]
const NEVER = Number.POSITIVE_INFINITY
/** Who is further behind than half of this gets the whole table. */
const JOURNAL_MAX = 65_536
const SECTION_BYTES = 48 * 1024
/** Separates the hashes of scopes from those of keys and tags. */
const SCOPE_SPACE = 0xffff_0000

export class InvalidationStamps {
  #highest = 0
  readonly #hashKey: HashKey
  readonly #memory: MemoryAccount
  /** A bucket is named by the top bits of a hash. */
  #bucketBits = 0
  #hashes = new Uint32Array(0)
  /** A row whose last invalidation stamp is not above the floor of its bucket is free. */
  #rows = new Float64Array(0)
  /** Empty until the table has its full size. */
  #floors = new Float64Array(0)
  /** How many bytes of a key the scopes have that were ever used. Reads try each. */
  readonly #scopeLengths = new Set<number>()
  /** Hashes of the latest changes. */
  readonly #journal: number[] = []
  #changes = 0
  readonly #w = new ByteWriter(256)
  readonly #keepsFloors: boolean
  readonly #endsEarliest: boolean
  readonly #relays: boolean

  constructor(hashKey: HashKey, memory: MemoryAccount, brokenRules?: BrokenRules) {
    this.#hashKey = hashKey
    this.#memory = memory
    this.#keepsFloors = keeps(brokenRules, 'mark-floor')
    this.#endsEarliest = keeps(brokenRules, 'earliest-stale-end')
    this.#relays = keeps(brokenRules, 'marks-relayed')
  }

  /** The stamp of what is written now. 0 until a tag is invalidated. */
  get highest(): number {
    return this.#highest
  }

  /** Number of changes so far: a position for `sections`. */
  get changes(): number {
    return this.#changes
  }

  get bytes(): number {
    return this.#hashes.byteLength + this.#rows.byteLength + this.#floors.byteLength
  }

  /** An entry with this stamp is stored here. */
  stamped(stamp: number): void {
    if (stamp > this.#highest) this.#highest = stamp
  }

  /**
   * Marks tags as invalidated now.
   * @param staleMs how long older entries stay as stale ones; 0: not at all
   * @param scopes undefined: all keys
   */
  stampTags(
    tagHashes: readonly number[],
    staleMs: number,
    nowMs: number,
    scopes?: readonly StampScope[],
  ): void {
    const stamp = this.#highest + 1
    const scopeHashes = scopes?.map(({ bytes, isPrefix }) => {
      // One byte more than the key has: longer keys differ there.
      const length = isPrefix ? bytes.length : bytes.length + 1
      this.#scopeLengths.add(length)
      return this.#scopeHash(length, bytes, 0, bytes.length)
    }) ?? [0]
    for (const scopeHash of scopeHashes) {
      for (const tagHash of tagHashes) {
        const hash = (tagHash ^ scopeHash) >>> 0
        if (this.#merge(hash, stamp, staleMs > 0 ? 0 : stamp, nowMs + staleMs, 0, nowMs)) this.#changed(hash)
      }
    }
  }

  /** What the invalidation stamps of a tag make of the entry with this stamp and the key `key[start..end)`. */
  freshness(
    tagHash: number,
    stamp: number,
    key: Uint8Array,
    start: number,
    end: number,
    nowMs: number,
  ): Freshness {
    if (stamp >= this.#highest || this.#hashes.length === 0) return Freshness.fresh
    let worst = this.#freshness(tagHash, stamp, nowMs)
    for (const length of this.#scopeLengths) {
      const hash = (tagHash ^ this.#scopeHash(length, key, start, end)) >>> 0
      worst = Math.max(worst, this.#freshness(hash, stamp, nowMs)) as Freshness
    }
    return worst
  }

  /** The last invalidation stamp of a tag for the key `key[start..end)`. 0: none. */
  last(tagHash: number, key: Uint8Array, start: number, end: number): number {
    if (this.#hashes.length === 0) return 0
    const scopeHashes = [...this.#scopeLengths].map((length) => this.#scopeHash(length, key, start, end))
    return [0, ...scopeHashes].reduce((last, scopeHash) => {
      const hash = (tagHash ^ scopeHash) >>> 0
      return Math.max(last, this.#floor(hash), this.#column(this.#find(hash), LAST))
    }, 0)
  }

  /**
   * Encodes the rows that changed after position `since`, in sections that `merge` reads. Each is valid until the next
   * is asked for. The table may change between the sections of WHOLE_TABLE.
   *
   * ```
   * section := count:varint scopeLength:varint* row*
   * row     := hash:u32 floor:varint last:varint gone:varint staleMs:varint
   * ```
   * Ends of stale entries travel as durations, since the clocks of nodes differ.
   */
  *sections(since: number, nowMs: () => number): Generator<Uint8Array> {
    const journalStart = this.#changes - this.#journal.length
    const isWhole = since < journalStart
    const w = isWhole ? new ByteWriter(SECTION_BYTES) : this.#w
    const hashes = isWhole ? this.#allHashes() : this.#journal.slice(since - journalStart).values()
    for (let next = hashes.next(); next.done !== true; ) {
      const timeMs = nowMs()
      w.clear()
      w.varint(this.#scopeLengths.size)
      for (const length of this.#scopeLengths) w.varint(length)
      for (; next.done !== true && w.length < SECTION_BYTES; next = hashes.next())
        this.#writeRow(w, next.value >>> 0, timeMs)
      yield w.bytes.subarray(0, w.length)
    }
  }

  /**
   * Merges a section of another table.
   * @param ageMs how long ago it was written
   * @throws CacheError PROTOCOL_ERROR if it is malformed
   */
  merge(r: ByteReader, nowMs: number, ageMs = 0): void {
    for (let left = r.varint(); left > 0; left--) {
      const length = r.varint()
      if (length > KEY_BYTES_MAX + 1) throw new CacheError('PROTOCOL_ERROR', `a scope of ${length} bytes`)
      this.#scopeLengths.add(length)
    }
    while (r.remaining > 0) {
      const hash = r.uint32()
      const [floor, last, gone, staleMs] = [r.varint(), r.varint(), r.varint(), r.varint()]
      if (floor > gone || gone > last || last >= STAMP_END)
        throw new CacheError('PROTOCOL_ERROR', `the marks ${floor}, ${gone} and ${last} of a tag`)
      if (this.#merge(hash, last, gone, nowMs - ageMs + staleMs, floor, nowMs) && this.#relays)
        this.#changed(hash)
    }
  }

  #scopeHash(length: number, key: Uint8Array, start: number, end: number): number {
    return halfSipHash(this.#hashKey, SCOPE_SPACE + length, key, start, Math.min(end, start + length))
  }

  #freshness(hash: number, stamp: number, nowMs: number): Freshness {
    const row = this.#find(hash)
    if (this.#gone(hash, row, nowMs) > stamp) return Freshness.gone
    return this.#column(row, LAST) > stamp ? Freshness.stale : Freshness.fresh
  }

  /** @returns whether the table changed */
  #merge(hash: number, last: number, gone: number, endMs: number, floor: number, nowMs: number): boolean {
    this.stamped(last)
    if (this.#hashes.length === 0) this.#grow()
    const isHigherFloor = floor > this.#floor(hash)
    if (isHigherFloor) {
      while (this.#floors.length === 0) this.#grow()
      this.#floors[this.#bucket(hash)] = floor
    }
    let row = this.#find(hash)
    const ownGone = this.#gone(hash, row, nowMs)
    if (last <= ownGone) return isHigherFloor
    const ownLast = this.#column(row, LAST)
    const newGone = Math.max(ownGone, endMs <= nowMs ? last : gone)
    const ownEndMs = ownLast > newGone ? this.#column(row, END) : NEVER
    const otherEndMs = last > newGone ? endMs : NEVER
    // All stale entries of a tag share one end, the earliest (R128).
    const newEndMs = this.#endsEarliest ? Math.min(ownEndMs, otherEndMs) : otherEndMs
    if (last <= ownLast && newGone === ownGone && newEndMs === ownEndMs) return isHigherFloor
    if (row < 0) row = this.#freeRow(hash)
    this.#hashes[row] = hash
    this.#rows[row * COLUMNS + LAST] = Math.max(ownLast, last)
    this.#rows[row * COLUMNS + GONE] = newGone
    this.#rows[row * COLUMNS + END] = newEndMs
    return true
  }

  /** Entries with a lower stamp are absent. */
  #gone(hash: number, row: number, nowMs: number): number {
    return Math.max(this.#floor(hash), this.#column(row, this.#column(row, END) <= nowMs ? LAST : GONE))
  }

  #column(row: number, column: number): number {
    return row < 0 ? 0 : (this.#rows[row * COLUMNS + column] as number)
  }

  #bucket(hash: number): number {
    return hash >>> (32 - this.#bucketBits)
  }

  #floor(hash: number): number {
    return this.#floors.length === 0 ? 0 : (this.#floors[this.#bucket(hash)] as number)
  }

  /** The row of the hash, or −1. */
  #find(hash: number): number {
    const first = this.#bucket(hash) * WAYS
    for (let row = first; row < first + WAYS; row++)
      if (this.#hashes[row] === hash && this.#column(row, LAST) > 0) return row
    return -1
  }

  /** The row with the lowest invalidation stamp in the bucket of the hash, once that stamp is in the floor. */
  #freeRow(hash: number): number {
    const bucket = this.#bucket(hash)
    let lowest = bucket * WAYS
    for (let row = lowest + 1; row < (bucket + 1) * WAYS; row++)
      if (this.#column(row, LAST) < this.#column(lowest, LAST)) lowest = row
    const stamp = this.#column(lowest, LAST)
    if (stamp <= this.#floor(hash)) return lowest
    if (this.#floors.length === 0) {
      this.#grow()
      return this.#freeRow(hash)
    }
    if (this.#keepsFloors) this.#floors[bucket] = stamp
    return lowest
  }

  /** Splits each bucket in two. */
  #grow(): void {
    const { bytes } = this
    const [hashes, rows] = [this.#hashes, this.#rows]
    const buckets = 2 ** ++this.#bucketBits
    this.#hashes = new Uint32Array(buckets * WAYS)
    this.#rows = new Float64Array(buckets * WAYS * COLUMNS)
    if (this.#bucketBits === BUCKET_BITS_MAX) this.#floors = new Float64Array(buckets)
    const used = new Uint8Array(buckets)
    for (let from = 0; from < hashes.length; from++) {
      if (rows[from * COLUMNS + LAST] === 0) continue
      const bucket = this.#bucket(hashes[from] as number)
      const to = bucket * WAYS + (used[bucket] as number)
      used[bucket] = (used[bucket] as number) + 1
      this.#hashes[to] = hashes[from] as number
      for (let column = 0; column < COLUMNS; column++)
        this.#rows[to * COLUMNS + column] = rows[from * COLUMNS + column] as number
    }
    this.#memory.add('engine', this.bytes - bytes)
  }

  #changed(hash: number): void {
    if (this.#journal.length === JOURNAL_MAX) this.#journal.splice(0, JOURNAL_MAX / 2)
    // Signed, so that it is a small integer.
    this.#journal.push(hash | 0)
    this.#changes++
  }

  /** In the order of the buckets, which stays the same if the table grows meanwhile. */
  *#allHashes(): Generator<number> {
    for (let from = 0; from < HASHES && this.#hashes.length > 0; ) {
      const first = this.#bucket(from) * WAYS
      const floor = this.#floor(from)
      const hashes: number[] = []
      for (let row = first; row < first + WAYS; row++)
        if (this.#column(row, LAST) > floor) hashes.push(this.#hashes[row] as number)
      // Each row carries the floor of its bucket.
      if (hashes.length === 0 && floor > 0) hashes.push(from)
      from += HASHES / 2 ** this.#bucketBits
      yield* hashes
    }
  }

  #writeRow(w: ByteWriter, hash: number, nowMs: number): void {
    const row = this.#find(hash)
    const gone = this.#gone(hash, row, nowMs)
    const last = Math.max(gone, this.#column(row, LAST))
    w.uint32(hash)
    w.varint(this.#floor(hash))
    w.varint(last)
    w.varint(gone)
    w.varint(last > gone ? Math.min(STAMP_END, Math.ceil(this.#column(row, END) - nowMs)) : 0)
  }
}
