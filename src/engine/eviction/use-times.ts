/**
 * Keeps roughly when each entry was last used, so that a new primary can go on with the order of eviction
 * (docs/internals/decisions/0046-times-of-last-use.md). The times are hints, in which replicas may differ.
 *
 * Invariants:
 * - An entry's time is never before its write, and only a write can lower it.
 * - The primary changes a time only together with a report, so it knows what its followers know.
 * - Beyond the saved credit, reports are limited to a share of the reads and a rate. A read that finds no credit
 *   leaves the time as it is.
 * - At most UNSENT_READS_MAX reads wait to be reported.
 */

import type { MemoryAccount } from '../../kernel/memory/memory-account.ts'
import type { Uses } from '../../kernel/uses.ts'
import type { Catalog } from '../catalog.ts'
import type { EntryReader } from '../entry-reader.ts'
import type { EntryIndex, EntryTable } from '../entry-table.ts'
import { NIL } from '../entry-table.ts'
import { HASH_END, type KeyIndex } from '../key-index.ts'
import type { Partition } from '../partition.ts'
import type { Region } from '../region.ts'

/**
 * Each report costs one credit. A node earns credit with time and with its reads, and saves it for bursts: as much as
 * it has entries, and at least SAVED_CREDIT_MIN.
 */
const CREDIT_PER_MS = 1
const CREDIT_PER_READ = 1 / 16
const SAVED_CREDIT_MIN = 16_384
/** With less credit, only those reads are reported whose known use is SCARCE_LAG_FACTOR times as old as usual. */
const SCARCE_CREDIT = 1024
const SCARCE_LAG_FACTOR = 4
/**
 * The order of a *roomy* region is worth less. Such a region has evicted nothing, and its budget and the node's memory
 * are less than half used. Its reads earn no credit, and have these lags with and without enough credit.
 */
const ROOMY_LAG_MS_MIN = 1000
const ROOMY_SCARCE_LAG_MS = 600_000
const EARLY_REPORT_READS = 2048
const UNSENT_READS_MAX = 8192
/** A read is reported if the known use is older than this share of the age of the region's coldest entry. */
const LAG_SHARE = 1 / 8
/** A region that is not full may have very old entries, and must still know its order when it fills. */
const LAG_MS_MAX = 60_000
const LAG_MS_MIN = 10
/** A batch may have begun before the write of an entry whose read it reports, but not by this much. */
const BEFORE_WRITE_MS_MAX = 1000
const LISTED_PER_STEP = 1024
const MANTISSA_BITS = 11
const MANTISSA_END = 2 ** MANTISSA_BITS
const UNITS_MS = Float64Array.from({ length: 32 }, (_, shift) => 2 ** shift)

/** Encodes a duration as a *short duration*: a floating-point number of 16 bits, which is exact to 1 part in 2,048. */
function shorten(ms: number, round: (units: number) => number): number {
  if (!(ms > 0)) return 0
  const shift = Math.min(30, 32 - Math.clz32(Math.min(2 ** 31, ms / (2 * MANTISSA_END))))
  return Math.min(0xffff, shift * MANTISSA_END + round(ms / (UNITS_MS[shift] as number)))
}

function toMs(duration: number): number {
  const shift = Math.max(0, (duration >>> MANTISSA_BITS) - 1)
  return (duration - shift * MANTISSA_END) * (UNITS_MS[shift] as number)
}

export class UseTimes {
  /** Counts the changes of times, so that a stop can tell whether its last snapshot is outdated. */
  changes = 0
  /** Called at the first read of a batch. It must return the monotonic time, and see to it that `endBatch` is called. */
  beginBatch: () => number = () => Number.NEGATIVE_INFINITY
  /** Called if many reads wait before the end of their batch. It must see to it that `takeReports` is called soon. */
  reportEarly = (): void => {}
  readonly #entries: EntryReader
  readonly #table: EntryTable
  readonly #catalog: Catalog
  readonly #index: KeyIndex
  readonly #memory: MemoryAccount
  #batch = new Map<number, Uses>()
  #credit = SAVED_CREDIT_MIN
  #creditedMs = Number.POSITIVE_INFINITY
  #unsentReads = 0
  /** The time that all reads of the batch get, so that a read needs no clock. It is NaN between batches. */
  #batchMs = Number.NaN

  constructor(entries: EntryReader, catalog: Catalog, index: KeyIndex, memory: MemoryAccount) {
    this.#entries = entries
    this.#table = entries.table
    this.#catalog = catalog
    this.#index = index
    this.#memory = memory
  }

  /** Returns when the entry was last written or known to be read, on the clock of its partition. */
  lastMs(e: EntryIndex): number {
    return this.#entries.createdAtMs(e) + toMs(this.#table.lastUse(e))
  }

  /** Returns by how much `lastMs` may have been rounded up. */
  roundingMs(e: EntryIndex): number {
    return Math.floor(toMs(this.#table.lastUse(e)) / MANTISSA_END)
  }

  /**
   * Notes a use at the primary.
   * @param isDue whether to report it in any case. A policy may ask for that once for each write of an entry.
   */
  note(e: EntryIndex, region: Region, isDue: boolean): void {
    if (Number.isNaN(this.#batchMs)) this.#startBatch()
    if (region.useLagSetMs !== this.#batchMs) this.#setLag(region)
    if (!region.isRoomy) this.#credit += CREDIT_PER_READ
    if ((this.#credit < 1 && !isDue) || this.#unsentReads === UNSENT_READS_MAX) return
    const p = this.#catalog.partitionOf(e)
    const clockMs = p.clock.nowMs(this.#batchMs)
    if (!isDue) {
      if (clockMs - this.lastMs(e) <= this.#lagMs(region)) return
      this.#credit--
    }
    this.#raise(e, p, clockMs)
    if (++this.#unsentReads === EARLY_REPORT_READS) this.reportEarly()
    const hash = this.#table.hash(e)
    if (this.#batch.get(p.number)?.hashes.push(hash) === undefined)
      this.#batch.set(p.number, { clockMs, hashes: [hash], ages: [] })
  }

  /** Returns the reads to report, by partition. */
  takeReports(): ReadonlyMap<number, Uses> {
    const batch = this.#batch
    this.#batch = new Map()
    this.#unsentReads = 0
    return batch
  }

  endBatch(): ReadonlyMap<number, Uses> {
    this.#batchMs = Number.NaN
    return this.takeReports()
  }

  /** Returns the time of the partition's latest known read, or 0 if none is known. */
  lastReadMs(partition: number): number {
    return this.#catalog.findPartition(partition)?.lastReadMs ?? 0
  }

  /**
   * Lists the entries that were read since their write, in small steps. It ends early if the partition is dropped.
   * @param afterMs leaves out the uses up to this time on the partition's clock
   */
  *list(partition: number, afterMs = 0): Generator<Uses, undefined> {
    const p = this.#catalog.findPartition(partition)
    for (let hash = 0; hash < HASH_END && p !== undefined && p.lastReadMs > afterMs;) {
      if (this.#catalog.findPartition(partition) !== p) return
      const entries: EntryIndex[] = []
      hash = this.#index.collectSlice(p.directory, hash, LISTED_PER_STEP, entries).nextHash
      const uses: Uses = { clockMs: p.lastReadMs, hashes: [], ages: [] }
      for (const e of entries) {
        const usedMs = this.#table.lastUse(e) === 0 ? 0 : this.lastMs(e)
        if (usedMs <= afterMs) continue
        uses.hashes.push(this.#table.hash(e))
        uses.ages.push(shorten(uses.clockMs - usedMs, Math.floor))
      }
      yield uses
    }
  }

  /** Takes over the times of a report or a list. A primary knows better, and ignores them. */
  merge(partition: number, { clockMs, hashes, ages }: Uses): void {
    const p = this.#catalog.findPartition(partition)
    if (p === undefined || p.primary) return
    for (let i = 0; i < hashes.length; i++) {
      const e = this.#index.findHash(p.directory, hashes[i] as number)
      if (e !== NIL) this.#raise(e, p, clockMs - toMs(ages[i] ?? 0))
    }
  }

  /** Rounds up, because a busy entry that was written long ago must not look unused. */
  #raise(e: EntryIndex, p: Partition, usedMs: number): void {
    const sinceWriteMs = usedMs - this.#entries.createdAtMs(e)
    const duration = Math.max(1, shorten(sinceWriteMs, Math.ceil))
    // An older snapshot may have a use of the entry's former value.
    if (duration <= this.#table.lastUse(e) || sinceWriteMs < -BEFORE_WRITE_MS_MAX) return
    this.#table.setLastUse(e, duration)
    p.lastReadMs = Math.max(p.lastReadMs, usedMs)
    this.changes++
  }

  #lagMs({ isRoomy, useLagMs }: Region): number {
    if (this.#credit >= SCARCE_CREDIT) return useLagMs
    return isRoomy ? ROOMY_SCARCE_LAG_MS : SCARCE_LAG_FACTOR * useLagMs
  }

  #startBatch(): void {
    this.#batchMs = this.beginBatch()
    const earned = this.#batchMs > this.#creditedMs ? (this.#batchMs - this.#creditedMs) * CREDIT_PER_MS : 0
    this.#credit = Math.min(this.#credit + earned, Math.max(SAVED_CREDIT_MIN, this.#table.count))
    this.#creditedMs = this.#batchMs
  }

  #setLag(region: Region): void {
    const { busyBytes, highBytes } = this.#memory
    region.isRoomy = region.evicted === 0 && Math.max(region.budgetShare, busyBytes / highBytes) < 1 / 2
    region.useLagSetMs = this.#batchMs
    region.useLagMs = Math.min(
      LAG_MS_MAX,
      Math.max(
        region.isRoomy ? ROOMY_LAG_MS_MIN : LAG_MS_MIN,
        (this.#batchMs - region.coldestMs) * LAG_SHARE,
      ),
    )
  }
}
