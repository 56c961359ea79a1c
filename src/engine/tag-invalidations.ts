/**
 * Tracks the invalidated tags of one partition.
 *
 * - *Pending* invalidations hide the older entries that carry the tag, until the primary has removed those entries.
 *   Pending invalidations are few and short-lived.
 * - Pending *clears* likewise hide a region's keys that have a given prefix. Clears are stored, copied and saved
 *   together with the pending invalidations.
 * - The *history* records when tags were last invalidated, for reads that name additional tags. Such a read treats an
 *   entry created before that time as invalidated, although the entry does not carry the tag. The history has a limited
 *   size. Tags dropped from it count as invalidated at `floorMs`, so a valid entry may be read as a miss, but an
 *   invalidated entry is never returned. Only the operation INVALIDATE adds to the history. Other invalidations use
 *   stamps instead (invalidation-stamps.ts).
 *
 * All times refer to the partition's clock. All replicas apply the same invalidations in the same order, so they hide
 * the same entries.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { sameBytes } from './record.ts'

/** A tag invalidation whose affected entries are hidden, but may not all have been removed yet. */
export interface PendingInvalidation {
  readonly regionId: number
  readonly tag: Uint8Array
  /** The log sequence number of the invalidation. Entries with a lower sequence number are hidden. */
  readonly sequence: number
  readonly timeMs: number
  /** The maximum time for which the entries remain readable as stale, in milliseconds. 0 hides them immediately. */
  readonly graceMaxMs: number
}

/** An unfinished clear operation, which removes all keys with a prefix. Some matching entries may still be stored. */
export interface PendingClear {
  readonly regionId: number
  readonly prefix: Uint8Array
  /** The log sequence number of the clear. Values with a lower sequence number are hidden. */
  readonly sequence: number
}

/**
 * A clear is serialized as the invalidation of a tag that consists of this byte followed by the key prefix. The byte
 * never occurs in UTF-8 text.
 */
const CLEAR_TAG = 0xfe

/**
 * Returns whether the clear operation applies to the entry with the key `bytes[start..end)`, and therefore hides it.
 */
export function isClearedBy(
  { regionId, prefix, sequence }: PendingClear,
  keyRegionId: number,
  valueSequence: number,
  bytes: Uint8Array,
  start: number,
  end: number,
): boolean {
  if (regionId !== keyRegionId || sequence <= valueSequence || end - start < prefix.length) return false
  return sameBytes(bytes, start, prefix, 0, prefix.length)
}

/**
 * The maximum number of pending invalidations per partition. The primary refuses further invalidations until it has
 * removed the entries of earlier ones.
 */
export const PENDING_MAX = 256
const HISTORY_TAGS_MAX = 1024
const HISTORY_TAGS_MIN = 16
/**
 * The number of columns in the table of past invalidations, which has one row per tag. The columns are:
 * - the hash of the tag
 * - the time of the tag's last invalidation
 * - the time of the last strict invalidation, which allows no stale reads
 * - the time until which entries invalidated after that strict invalidation may still be read as stale
 */
const COLUMNS = 4
const NO_END_MS = Number.MAX_SAFE_INTEGER
/** The value that is stored for a tag whose hash is 0, because 0 marks a free row. */
const ZERO_HASH_SUBSTITUTE = 1

export class TagInvalidations {
  pending: PendingInvalidation[] = []
  /** The unfinished clear operations (removals by key prefix), in log order. */
  readonly clears: PendingClear[] = []
  /**
   * A tag that is missing from the history of invalidations counts as invalidated at this time. The history has a
   * limited size, so it may have dropped the tag.
   */
  floorMs = 0
  /**
   * The history of when each tag was invalidated, as a hash table with linear probing. Each row has `COLUMNS` numbers.
   */
  #rows: Float64Array = new Float64Array(0)
  #count = 0

  get bytes(): number {
    return this.#rows.byteLength
  }

  /**
   * Adds a pending invalidation, which hides the tag's entries until the primary has removed them.
   * @param tagHash the hash of the tag, or undefined to leave the invalidation out of the per-tag history
   * @param settled the sequence number up to which the primary has removed all invalidated entries. Pending
   * invalidations up to this number are dropped.
   */
  add(invalidation: PendingInvalidation, tagHash: number | undefined, settled: number): void {
    this.settle(settled)
    this.pending.push(invalidation)
    if (tagHash === undefined) return
    const { timeMs, graceMaxMs } = invalidation
    const row = this.#find(tagHash)
    const [, lastMs = 0, , endMs = 0] = row < 0 ? [] : this.#rows.subarray(row, row + COLUMNS)
    // If several invalidations of the tag allow stale reads, keep the earliest deadline for those reads. The tag's row
    // has room for only one deadline.
    if (graceMaxMs === 0) this.#remember(tagHash, timeMs, timeMs, 0)
    else if (endMs > timeMs) this.#remember(tagHash, timeMs, 0, Math.min(endMs, timeMs + graceMaxMs))
    else this.#remember(tagHash, timeMs, lastMs, timeMs + graceMaxMs)
  }

  settle(sequence: number): void {
    if (this.pending.length > 0 && (this.pending[0] as PendingInvalidation).sequence <= sequence)
      this.pending = this.pending.filter((one) => one.sequence > sequence)
  }

  /**
   * Returns the time at which the tag was last invalidated.
   * @param isStaleAccepted whether to ignore invalidations whose entries are still readable as stale
   */
  invalidatedMs(tagHash: number, isStaleAccepted: boolean, nowMs: number): number {
    const row = this.#find(tagHash)
    if (row < 0 || this.#rows[row] === 0) return this.floorMs
    const hasStale = isStaleAccepted && nowMs < (this.#rows[row + 3] as number)
    return Math.max(this.floorMs, this.#rows[row + (hasStale ? 2 : 1)] as number)
  }

  /**
   * Serializes the invalidations. The end times of stale periods come last, and the stored data of earlier releases
   * lacks them. The caller must append nothing more to `w`.
   */
  write(w: ByteWriter): void {
    const clears = this.clears.map(({ regionId, prefix, sequence }) => {
      return { regionId, tag: Uint8Array.of(CLEAR_TAG, ...prefix), sequence, timeMs: 0, graceMaxMs: 0 }
    })
    w.varint(this.pending.length + clears.length)
    for (const { regionId, tag, sequence, timeMs, graceMaxMs } of [...this.pending, ...clears]) {
      w.varint(regionId)
      w.blob(tag)
      w.uint48(sequence)
      w.float64(timeMs)
      w.float64(graceMaxMs)
    }
    w.float64(this.floorMs)
    w.varint(this.#count)
    for (let row = 0; row < this.#rows.length; row += COLUMNS) {
      if (this.#rows[row] === 0) continue
      for (let column = 0; column < COLUMNS - 1; column++) w.float64(this.#rows[row + column] as number)
    }
    for (let row = 0; row < this.#rows.length; row += COLUMNS)
      if (this.#rows[row] !== 0) w.float64(this.#rows[row + 3] as number)
  }

  /** Parses the output of `write`. @throws CacheError PROTOCOL_ERROR if the data is malformed */
  static read(r: ByteReader): TagInvalidations {
    const read = new TagInvalidations()
    for (let left = r.varint(); left > 0; left--) {
      const one = {
        regionId: r.varint(),
        tag: r.blob().slice(),
        sequence: r.uint48(),
        timeMs: readTime(r),
        graceMaxMs: readTime(r),
      }
      const { regionId, tag, sequence, timeMs } = one
      if (tag[0] === CLEAR_TAG && timeMs === 0)
        read.clears.push({ regionId, prefix: tag.subarray(1), sequence })
      else read.pending.push(one)
    }
    read.floorMs = readTime(r)
    const rows: [tagHash: number, timeMs: number, goneMs: number][] = []
    for (let left = r.varint(); left > 0; left--) {
      const tagHash = r.float64()
      if (tagHash !== tagHash >>> 0) throw new CacheError('PROTOCOL_ERROR', `the hash ${tagHash} of a tag`)
      rows.push([tagHash, readTime(r), readTime(r)])
    }
    const hasEnds = r.remaining > 0
    for (const row of rows) read.#remember(...row, hasEnds ? readTime(r) : NO_END_MS)
    return read
  }

  #remember(tagHash: number, timeMs: number, goneMs: number, endMs: number): void {
    if (2 * (this.#count + 1) * COLUMNS > this.#rows.length) this.#grow()
    const row = this.#find(tagHash)
    if (this.#rows[row] === 0) {
      this.#count++
      this.#rows[row] = tagHash || ZERO_HASH_SUBSTITUTE
      this.#rows[row + 2] = 0
    }
    this.#rows[row + 1] = timeMs
    if (goneMs > 0) this.#rows[row + 2] = goneMs
    this.#rows[row + 3] = endMs
  }

  /**
   * Returns the offset of the hash's row, or of the free row where the hash belongs, or −1 if the table has no rows.
   */
  #find(tagHash: number): number {
    const rows = this.#rows
    const mask = rows.length / COLUMNS - 1
    if (mask < 0) return -1
    const wanted = tagHash || ZERO_HASH_SUBSTITUTE
    for (let at = wanted & mask; ; at = (at + 1) & mask) {
      const held = rows[at * COLUMNS]
      if (held === wanted || held === 0) return at * COLUMNS
    }
  }

  /**
   * Makes room for another tag in the history of invalidations. If the history is at its size limit, it drops the older
   * half of its tags, judged by their last invalidation.
   */
  #grow(): void {
    const old = this.#rows
    const kept: number[] = []
    for (let row = 0; row < old.length; row += COLUMNS) if (old[row] !== 0) kept.push(row)
    if (kept.length >= HISTORY_TAGS_MAX) {
      kept.sort(
        (a, b) => (old[b + 1] as number) - (old[a + 1] as number) || (old[a] as number) - (old[b] as number),
      )
      for (const row of kept.splice(HISTORY_TAGS_MAX / 2))
        this.floorMs = Math.max(this.floorMs, old[row + 1] as number)
    }
    const tags = Math.max(HISTORY_TAGS_MIN, 2 ** Math.ceil(Math.log2(kept.length + 1)))
    this.#rows = new Float64Array(2 * tags * COLUMNS)
    this.#count = 0
    for (const row of kept)
      this.#remember(
        old[row] as number,
        old[row + 1] as number,
        old[row + 2] as number,
        old[row + 3] as number,
      )
  }
}

function readTime(r: ByteReader): number {
  const timeMs = r.float64()
  // The negated comparison also rejects NaN.
  if (!(timeMs >= 0 && timeMs < Number.POSITIVE_INFINITY))
    throw new CacheError('PROTOCOL_ERROR', `the time ${timeMs} of an invalidated tag`)
  return timeMs
}
