/**
 * Records when each tag was last invalidated. A partition's log invalidates only stored entries that carry the tag.
 * This table covers the remaining cases: values that are still being loaded, and reads that name tags which the entry
 * does not carry (docs/internals/features/tags.md, "Invalidation stamps").
 *
 * Times are Lamport timestamps, called stamps, so no clocks are compared. When a tag is invalidated, the node gives it
 * an *invalidation stamp* higher than all stamps that the node knows. Each entry has a *write stamp*: the highest
 * invalidation stamp that its primary knew at the time of the write. An entry counts as invalidated if the tag's
 * invalidation stamp is above the entry's write stamp.
 *
 * Invariants:
 * - `highest` is at least as high as every invalidation stamp and every write stamp that this node holds.
 * - An invalidation is never forgotten. When a full hash bucket drops its oldest row, that row's stamp becomes the
 *   bucket's *floor*, which applies to all tags of the bucket. A valid entry may therefore be read as a miss, but an
 *   invalidated entry is never returned (R122).
 * - Tables are merged by taking the maximum, so merges can happen in any order and any number of times.
 *
 * The table takes 28 bytes per row and at most 7 MiB. It doubles in size when a bucket is full.
 */

import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { type HashKey, halfSipHash } from '../kernel/hash.ts'
import { KEY_BYTES_MAX } from '../kernel/key.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import { Freshness } from './freshness.ts'

/** The exclusive upper bound of stamps, the logical timestamps that order writes and tag invalidations. */
export const STAMP_END: number = 2 ** 48
/** Pass this value to the method `sections` to encode the whole table instead of only its recent changes. */
export const WHOLE_TABLE = -1

/** Restricts a tag invalidation to the keys that begin with `bytes` (if `isPrefix`), or to the single key `bytes`. */
export interface StampScope {
  readonly bytes: Uint8Array
  readonly isPrefix: boolean
}

const WAYS = 16
const BUCKET_BITS_MAX = 14
const HASHES = 2 ** 32
/**
 * The columns of a tag's row:
 * - LAST is the logical timestamp of the tag's latest invalidation.
 * - GONE is the logical timestamp of the latest invalidation that allows no stale reads.
 * - END is the monotonic time until which entries written between GONE and LAST may be read as stale.
 */
const [LAST, GONE, END, COLUMNS] = [0, 1, 2, 3]
const NEVER = Number.POSITIVE_INFINITY
/**
 * The maximum length of the journal of changes. A full journal drops its older half, and a peer that still needs the
 * dropped changes gets the whole table.
 */
const JOURNAL_MAX = 65_536
const SECTION_BYTES = 48 * 1024
/** The seed for hashing a `StampScope`, which makes those hashes independent of the hashes of keys and tags. */
const SCOPE_SPACE = 0xffff_0000

export class InvalidationStamps {
  #highest = 0
  readonly #hashKey: HashKey
  readonly #memory: MemoryAccount
  /** The number of top bits of a hash that select its bucket. */
  #bucketBits = 0
  #hashes = new Uint32Array(0)
  /**
   * The rows, with `COLUMNS` numbers each. A row can be reused once its latest invalidation (LAST) is covered by the
   * bucket-wide invalidation in `#floors`.
   */
  #rows = new Float64Array(0)
  /**
   * The logical timestamp of a bucket-wide invalidation, for each hash bucket. When a full bucket drops a tag's row,
   * that tag's invalidation is applied to all tags of the bucket, so that it is not lost. The array is empty until the
   * table reaches its maximum size.
   */
  #floors = new Float64Array(0)
  /**
   * The lengths, in bytes, of all key prefixes to which an invalidation was ever restricted. To find the invalidations
   * that apply to a key, a read cuts the key to each of these lengths and looks up the result.
   */
  readonly #scopeLengths = new Set<number>()
  /** The hashes of the most recently changed rows, in the order of the changes. */
  readonly #journal: number[] = []
  #changes = 0
  readonly #w = new ByteWriter(256)
  readonly #keepsFloors: boolean
  readonly #endsEarliest: boolean
  readonly #relays: boolean

  constructor(hashKey: HashKey, memory: MemoryAccount, brokenRules?: BrokenRules) {
    this.#hashKey = hashKey
    this.#memory = memory
    this.#keepsFloors = isRuleEnabled(brokenRules, 'mark-floor')
    this.#endsEarliest = isRuleEnabled(brokenRules, 'earliest-stale-end')
    this.#relays = isRuleEnabled(brokenRules, 'marks-relayed')
  }

  /**
   * The logical timestamp of the latest known tag invalidation, or 0 if no tag was ever invalidated. New entries store
   * this timestamp, so that only later invalidations affect them.
   */
  get highest(): number {
    return this.#highest
  }

  /**
   * The number of changes to the table so far. Pass this number to the method `sections` later to encode only the rows
   * that have changed since.
   */
  get changes(): number {
    return this.#changes
  }

  get bytes(): number {
    return this.#hashes.byteLength + this.#rows.byteLength + this.#floors.byteLength
  }

  /**
   * Advances the logical clock `highest` to `stamp`, if `stamp` is higher. Called with the timestamp of each entry that
   * this node stores.
   */
  observeStamp(stamp: number): void {
    if (stamp > this.#highest) this.#highest = stamp
  }

  /**
   * Marks tags as invalidated now.
   * @param staleMs how long older entries remain readable as stale, or 0 to hide them immediately
   * @param scopes the keys or key prefixes to invalidate, or undefined for all keys
   */
  stampTags(
    tagHashes: readonly number[],
    staleMs: number,
    nowMs: number,
    scopes?: readonly StampScope[],
  ): void {
    const stamp = this.#highest + 1
    const scopeHashes = scopes?.map(({ bytes, isPrefix }) => {
      // For an exact key, use a length of one byte more than the key has. The hash of any longer key then includes an
      // extra byte, so only the exact key matches.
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

  /**
   * Returns whether an entry is fresh, stale or gone, judging by the invalidations of one tag. The entry has the key
   * `key[start..end)` and was written at the logical time `stamp`.
   */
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

  /**
   * Returns the logical timestamp of the tag's latest invalidation that applies to the key `key[start..end)`, or 0 if
   * there is no such invalidation.
   */
  last(tagHash: number, key: Uint8Array, start: number, end: number): number {
    if (this.#hashes.length === 0) return 0
    const scopeHashes = [...this.#scopeLengths].map((length) => this.#scopeHash(length, key, start, end))
    return [0, ...scopeHashes].reduce((last, scopeHash) => {
      const hash = (tagHash ^ scopeHash) >>> 0
      return Math.max(last, this.#floor(hash), this.#column(this.#find(hash), LAST))
    }, 0)
  }

  /**
   * Encodes the table's rows for another node, in chunks (sections) that `merge` reads. Each chunk is valid only until
   * the next chunk is requested.
   *
   * ```
   * section := count:varint scopeLength:varint* row*
   * row     := hash:u32 floor:varint last:varint gone:varint staleMs:varint
   * ```
   * The end of the stale period is sent as a duration, because the clocks of nodes differ.
   * @param since an earlier value of `changes`, which selects the rows that have changed since. WHOLE_TABLE selects all
   * rows, and allows the table to change between chunks.
   */
  *sections(since: number, nowMs: () => number): Generator<Uint8Array> {
    const journalStart = this.#changes - this.#journal.length
    const isWhole = since < journalStart
    const w = isWhole ? new ByteWriter(SECTION_BYTES) : this.#w
    const hashes = isWhole ? this.#allHashes() : this.#journal.slice(since - journalStart).values()
    for (let next = hashes.next(); next.done !== true;) {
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
   * Merges a chunk of rows from another table into this table. The method `sections` produces such chunks.
   * @param ageMs how long ago the chunk was encoded
   * @throws CacheError PROTOCOL_ERROR if the chunk is malformed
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

  /** Merges one row into the table, and returns whether the table changed. */
  #merge(hash: number, last: number, gone: number, endMs: number, floor: number, nowMs: number): boolean {
    this.observeStamp(last)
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
    // Two invalidations of the tag may allow stale reads until different times. The row can store only one time, so
    // keep the earlier one (R128).
    const newEndMs = this.#endsEarliest ? Math.min(ownEndMs, otherEndMs) : otherEndMs
    if (last <= ownLast && newGone === ownGone && newEndMs === ownEndMs) return isHigherFloor
    if (row < 0) row = this.#freeRow(hash)
    this.#hashes[row] = hash
    this.#rows[row * COLUMNS + LAST] = Math.max(ownLast, last)
    this.#rows[row * COLUMNS + GONE] = newGone
    this.#rows[row * COLUMNS + END] = newEndMs
    return true
  }

  /**
   * Returns the logical timestamp of the tag's latest invalidation that does not allow stale reads now. Entries written
   * before that timestamp cannot be read at all.
   */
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

  /** Returns the index of the row with this hash, or −1 if there is no such row. */
  #find(hash: number): number {
    const first = this.#bucket(hash) * WAYS
    for (let row = first; row < first + WAYS; row++)
      if (this.#hashes[row] === hash && this.#column(row, LAST) > 0) return row
    return -1
  }

  /**
   * Returns a free row in the hash's bucket. If the bucket is full, the table grows. At its maximum size, the table
   * instead reuses the row with the oldest invalidation. That invalidation moves to `#floors`, where it applies to all
   * tags of the bucket.
   */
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
    // Store the hash as a signed value, so that V8 represents it as a small integer.
    this.#journal.push(hash | 0)
    this.#changes++
  }

  /** Yields the hashes of all rows in bucket order, which stays the same if the table grows during the iteration. */
  *#allHashes(): Generator<number> {
    for (let from = 0; from < HASHES && this.#hashes.length > 0;) {
      const first = this.#bucket(from) * WAYS
      const floor = this.#floor(from)
      const hashes: number[] = []
      for (let row = first; row < first + WAYS; row++)
        if (this.#column(row, LAST) > floor) hashes.push(this.#hashes[row] as number)
      // Add a placeholder row if the bucket has a bucket-wide invalidation (`floor`) but no rows. That invalidation is
      // encoded only as a field of a row, so other nodes would otherwise not receive it.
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
