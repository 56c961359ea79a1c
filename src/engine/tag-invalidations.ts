/**
 * Invalidated tags of one partition.
 *
 * - *Pending* invalidations hide the older entries that carry the tag, until the primary has removed those. There are
 *   few of them, for a short time.
 * - Pending *clears* do the same for the keys of a region that have a prefix. They are kept, copied and saved with them.
 * - The *history* holds when tags were invalidated last, for reads that name further tags: such a read takes an entry
 *   that was created before as invalidated, although the entry does not carry the tag. The history is limited. What it
 *   no longer holds counts as invalidated at its `floorMs`, so an entry may be missed, but is never shown wrongly.
 *   Only INVALIDATE adds to it, which clients use before feature level 7. From then on invalidation stamps do this
 * job (invalidation-stamps.ts).
 *
 * Times are those of the partition's clock. All replicas apply the same invalidations in the same order, so they hide
 * the same entries.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { sameBytes } from './record.ts'

/** An invalidation whose entries may still exist. */
export interface PendingInvalidation {
  readonly regionId: number
  readonly tag: Uint8Array
  /** Entries of earlier versions are hidden. */
  readonly sequence: number
  readonly timeMs: number
  /** Longest time that the entries stay available as stale ones, in milliseconds. 0: not at all. */
  readonly graceMaxMs: number
}

/** A clear whose entries may still exist. */
export interface PendingClear {
  readonly regionId: number
  readonly prefix: Uint8Array
  /** Values of earlier versions are hidden. */
  readonly sequence: number
}

/** A clear is written as the invalidation of a tag that is this byte and the prefix. No text in UTF-8 contains it. */
const CLEAR_TAG = 0xfe

/** Whether the clear hides the entry of the key in `bytes[start..end)`. */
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

/** Pending invalidations of a partition. The primary refuses more, until it has removed entries. */
export const PENDING_MAX = 256
const HISTORY_TAGS_MAX = 1024
const HISTORY_TAGS_MIN = 16
/**
 * Hash of the tag, time of its last invalidation, that of the last one that leaves no stale entries, and when those end
 * that later ones leave.
 */
const COLUMNS = 4
const NO_END_MS = Number.MAX_SAFE_INTEGER
/** In place of the hash 0, which marks a free row. */
const ZERO = 1

export class TagInvalidations {
  pending: PendingInvalidation[] = []
  /** In the order of the log. */
  readonly clears: PendingClear[] = []
  /** Entries created up to then count as invalidated for tags that the history does not hold. */
  floorMs = 0
  /** Rows in no order, of `COLUMNS` numbers. Found through the hash, by linear probing. */
  #rows: Float64Array = new Float64Array(0)
  #count = 0

  get bytes(): number {
    return this.#rows.byteLength
  }

  /**
   * Adds an invalidation.
   * @param tagHash undefined: it stays out of the history
   * @param settled pending invalidations up to this sequence are removed: the primary has removed their entries
   */
  add(invalidation: PendingInvalidation, tagHash: number | undefined, settled: number): void {
    this.settle(settled)
    this.pending.push(invalidation)
    if (tagHash === undefined) return
    const { timeMs, graceMaxMs } = invalidation
    const row = this.#find(tagHash)
    const [, lastMs = 0, , endMs = 0] = row < 0 ? [] : this.#rows.subarray(row, row + COLUMNS)
    // With one end for all stale entries of the tag, the earliest counts.
    if (graceMaxMs === 0) this.#remember(tagHash, timeMs, timeMs, 0)
    else if (endMs > timeMs) this.#remember(tagHash, timeMs, 0, Math.min(endMs, timeMs + graceMaxMs))
    else this.#remember(tagHash, timeMs, lastMs, timeMs + graceMaxMs)
  }

  settle(sequence: number): void {
    if (this.pending.length > 0 && (this.pending[0] as PendingInvalidation).sequence <= sequence)
      this.pending = this.pending.filter((one) => one.sequence > sequence)
  }

  /**
   * When the tag was invalidated last.
   * @param isStaleAccepted whether invalidations that left stale entries do not count
   */
  invalidatedMs(tagHash: number, isStaleAccepted: boolean, nowMs: number): number {
    const row = this.#find(tagHash)
    if (row < 0 || this.#rows[row] === 0) return this.floorMs
    const hasStale = isStaleAccepted && nowMs < (this.#rows[row + 3] as number)
    return Math.max(this.floorMs, this.#rows[row + (hasStale ? 2 : 1)] as number)
  }

  /** The ends follow all rows, so a release that does not know them reads the rest. Nothing may follow them. */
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

  /** @throws CacheError PROTOCOL_ERROR if it is malformed */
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
      this.#rows[row] = tagHash || ZERO
      this.#rows[row + 2] = 0
    }
    this.#rows[row + 1] = timeMs
    if (goneMs > 0) this.#rows[row + 2] = goneMs
    this.#rows[row + 3] = endMs
  }

  /** The row of the hash, or the free one where it belongs; −1 if there are no rows. */
  #find(tagHash: number): number {
    const rows = this.#rows
    const mask = rows.length / COLUMNS - 1
    if (mask < 0) return -1
    const wanted = tagHash || ZERO
    for (let at = wanted & mask; ; at = (at + 1) & mask) {
      const held = rows[at * COLUMNS]
      if (held === wanted || held === 0) return at * COLUMNS
    }
  }

  /** Makes room for one more: at the limit, by dropping the half of the tags that were invalidated longest ago. */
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
  // Also fails for NaN.
  if (!(timeMs >= 0 && timeMs < Number.POSITIVE_INFINITY))
    throw new CacheError('PROTOCOL_ERROR', `the time ${timeMs} of an invalidated tag`)
  return timeMs
}
