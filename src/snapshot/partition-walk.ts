/**
 * Reads one partition for a snapshot in time slices while the node keeps serving. The result is consistent as of a
 * single moment.
 *
 * The walk visits the partition's hash buckets in the order of the key hashes. If an entry changes after the walk has
 * passed it, the engine reports its key hash, and the walk reads it again. When nothing is left to visit or reread, the
 * data read matches the engine. The caller can then *seal* the partition in the same event-loop turn, by recording its
 * log position and digest.
 *
 * Each entry is identified by its *digest term*, a hash computed from its key hash and its version.
 *
 * - Outdated versions of an entry stay in the snapshot. Readers ignore them, because the snapshot lists the terms that
 *   were live when the partition was sealed.
 * - Buckets that are unchanged since the base snapshot are skipped, unless they change during the walk.
 * - An entry is not written if the base snapshot already has its term. Entries whose key hashes collide are always
 *   written, because their terms may collide too.
 * - Once DRAIN_FROM key hashes wait to be reread, rereading takes priority. If more than CHANGES_MAX wait, the walk
 *   gives up and sets `overrun`.
 */

import { DIGEST_BUCKETS, digestTerm } from '../engine/digest.ts'
import type { Engine, EntryIndex, PartitionWatcher } from '../engine/engine.ts'
import { URGENT, type Urgency } from '../kernel/timing/work-scheduler.ts'
import type { EntryBatch } from './entry-record.ts'
import type { LiveTerms } from './live-terms.ts'
import type { Pace } from './pace.ts'
import type { TermTable } from './term-table.ts'

const CHANGES_MAX = 65_536
/** The maximum number of distinct key hashes that one walk reads again because their entries changed. */
const REPEATED_MAX = 2 * CHANGES_MAX
const DRAIN_FROM = 4096
/**
 * The limit on the bytes of large values that one time slice collects. These values stay in memory until they are
 * written.
 */
const LARGE_BYTES_WALKING = 4 * 1024 * 1024
const LARGE_BYTES_DRAINING = 64 * 1024 * 1024
/** The number of entries processed between two checks of whether the time slice has ended. */
const CLOCK_EVERY = 16
const HASHES = 2 ** 32

const Bucket = { asBase: 0, wanted: 1, walked: 2 } as const

type Slice = Pick<Pace, 'over' | 'sliceBytes'>

export interface WalkOptions {
  readonly engine: Engine
  readonly partition: number
  /** A flag for each of the partition's 64 hash buckets. It is 1 if the bucket is unchanged since the base snapshot. */
  readonly asBase: Uint8Array
  readonly terms: LiveTerms
  /** The maximum number of changed key hashes that may wait to be read again. */
  readonly changesMax?: number
}

export class PartitionWalk implements PartitionWatcher {
  readonly #options: WalkOptions
  readonly #changesMax: number
  readonly #buckets: Uint8Array
  readonly #changed = new Set<number>()
  readonly #page: EntryIndex[] = []
  readonly #term: Uint32Array = new Uint32Array(2)
  /** The next key hash to visit, or 2^32 while the walk is not inside a bucket. */
  #nextHash = HASHES
  #wanted: number
  #overrun = false
  /**
   * The hashes (digest terms) of the entries that the base snapshot already holds. These entries need not be written
   * again. Set this field before the first call of `slice`.
   */
  known: TermTable | undefined

  constructor(options: WalkOptions) {
    this.#options = options
    this.#changesMax = options.changesMax ?? CHANGES_MAX
    this.#buckets = options.asBase.map((same) => (same === 1 ? Bucket.asBase : Bucket.wanted))
    this.#wanted = this.#buckets.reduce((count, state) => count + (state === Bucket.wanted ? 1 : 0), 0)
    options.engine.watch(options.partition, this)
  }

  /** Whether so many entries have changed that this walk can no longer reach a consistent state. */
  get overrun(): boolean {
    return this.#overrun
  }

  /**
   * Whether the data read so far matches the engine. If so, the partition's snapshot may be finalized in this
   * event-loop turn.
   */
  get whole(): boolean {
    return this.#wanted === 0 && this.#changed.size === 0 && !this.#overrun
  }

  /** Whether all buckets have been visited. Changed entries may still have to be read again. */
  get passed(): boolean {
    return this.#wanted === 0
  }

  /** Rises with the entries that have to be read again. */
  get urgency(): Urgency {
    return this.#wanted === 0 ? URGENT : this.#changed.size / DRAIN_FROM
  }

  /** Whether the node has held the partition since the walk began. */
  get held(): boolean {
    return this.#options.engine.isWatchedBy(this.#options.partition, this)
  }

  /** A flag for each hash bucket of the partition. It is 1 if the walk has read the bucket. */
  get described(): number[] {
    return [...this.#buckets].map((state) => (state === Bucket.walked ? 1 : 0))
  }

  changed(hash: number): void {
    const bucket = hash >>> 26
    const state = this.#buckets[bucket]
    if (state === Bucket.asBase) {
      this.#buckets[bucket] = Bucket.wanted
      this.#wanted++
      return
    }
    // Ignore the change if the walk has not reached this key hash yet, because the walk will read the changed entry
    // anyway.
    if (state === Bucket.wanted && (bucket !== this.#bucket || hash >>> 0 >= this.#nextHash)) return
    this.#changed.add(hash >>> 0)
    if (this.#changed.size > this.#changesMax) this.#overrun = true
  }

  /**
   * Adds entries to the batch until the time slice ends or nothing is left to read. The node must hold the partition.
   */
  slice(batch: EntryBatch, pace: Slice): void {
    const bytesEnd = batch.bytes + pace.sliceBytes
    for (;;) {
      const drains = this.#changed.size >= DRAIN_FROM || this.#wanted === 0
      if (drains ? this.#drain(batch, pace, bytesEnd) : this.#walk(batch, pace, bytesEnd)) return
      if (this.whole || this.#overrun) return
    }
  }

  stop(): void {
    this.#options.engine.unwatch(this.#options.partition, this)
  }

  get #bucket(): number {
    return this.#nextHash >= HASHES ? -1 : Math.floor(this.#nextHash / 2 ** 26)
  }

  /** Rereads the entries that changed after the walk had passed them. @returns whether the time slice has ended */
  #drain(batch: EntryBatch, pace: Slice, bytesEnd: number): boolean {
    const { engine, partition, terms } = this.#options
    let count = 0
    for (const hash of this.#changed) {
      this.#changed.delete(hash)
      const found = engine.withHash(partition, hash)
      const words: number[] = []
      for (const e of found) {
        this.#readTerm(e)
        words.push(this.#term[0] as number, this.#term[1] as number)
        this.#write(batch, e, found.length > 1)
      }
      terms.replace(hash, words)
      if (terms.repeated > REPEATED_MAX) this.#overrun = true
      if (batch.bytes >= bytesEnd || batch.largeBytes >= LARGE_BYTES_DRAINING) return true
      if (++count % CLOCK_EVERY === 0 && pace.over) return true
    }
    return false
  }

  /** Advances the walk by one page of the key index. @returns whether the time slice has ended */
  #walk(batch: EntryBatch, pace: Slice, bytesEnd: number): boolean {
    const { engine, partition, terms } = this.#options
    if (this.#nextHash >= HASHES) this.#nextHash = this.#buckets.indexOf(Bucket.wanted) * 2 ** 26
    const page = this.#page
    page.length = 0
    const pageEnd = engine.collectFrom(partition, this.#nextHash, page)
    page.sort((a, b) => engine.hash(a) - engine.hash(b))
    for (let i = 0; i < page.length;) {
      const hash = engine.hash(page[i] as number) >>> 0
      if (!this.#advance(hash)) return pace.over
      let end = i + 1
      while (end < page.length && engine.hash(page[end] as number) >>> 0 === hash) end++
      for (let at = i; at < end; at++) {
        const e = page[at] as number
        this.#readTerm(e)
        terms.add(hash, this.#term[0] as number, this.#term[1] as number)
        this.#write(batch, e, end - i > 1)
      }
      i = end
      const over =
        batch.bytes >= bytesEnd ||
        batch.largeBytes >= LARGE_BYTES_WALKING ||
        (i % CLOCK_EVERY === 0 && pace.over)
      if (!this.#advance(hash + 1) || over) return over
    }
    this.#advance(pageEnd)
    return pace.over
  }

  /**
   * Moves the walk's position forward to the key hash `hash`, and marks the buckets that it passes as read. Stops early
   * on reaching a bucket that need not be read.
   * @returns whether the walk can continue at `hash`
   */
  #advance(hash: number): boolean {
    while (this.#nextHash < hash) {
      const bucket = this.#bucket
      const end = (bucket + 1) * 2 ** 26
      if (hash < end) {
        this.#nextHash = hash
        return true
      }
      this.#buckets[bucket] = Bucket.walked
      this.#wanted--
      this.#nextHash = this.#buckets[bucket + 1] === Bucket.wanted ? end : HASHES
    }
    return this.#nextHash < HASHES
  }

  #readTerm(e: EntryIndex): void {
    const { engine } = this.#options
    digestTerm(engine.hash(e), engine.versionEpoch(e), engine.versionSequence(e), this.#term)
  }

  /**
   * Adds an entry to the batch, unless the base snapshot already has it. `#readTerm` must have been called for this
   * entry.
   */
  #write(batch: EntryBatch, e: EntryIndex, sharesHash: boolean): void {
    const isKnown = this.known?.count(this.#term[0] as number, this.#term[1] as number) === 1
    if (!isKnown || sharesHash) batch.add(e)
  }
}

/** Returns a flag per bucket, which is 1 if the bucket is equal in both digests. */
export function sameBuckets(a: ArrayLike<number>, b: ArrayLike<number>): Uint8Array {
  return Uint8Array.from({ length: DIGEST_BUCKETS }, (_, bucket) =>
    a[bucket * 2] === b[bucket * 2] && a[bucket * 2 + 1] === b[bucket * 2 + 1] ? 1 : 0,
  )
}
