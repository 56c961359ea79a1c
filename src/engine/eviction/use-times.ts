/**
 * Keeps roughly when each entry was last used, so that a new primary can go on with the order of eviction
 * (docs/internals/decisions/0046-times-of-last-use.md). The times are hints, in which replicas may differ.
 *
 * Invariants:
 * - An entry's time is never before its write, and only a write can lower it.
 * - The primary changes a time only together with a report, so it knows what its followers know.
 * - At most UNSENT_READS_MAX reads wait to be reported. A read that finds no room leaves the time as it is.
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

/** Once a batch has this many reads, it takes only those whose known use is twice as old as usual, and older than BUSY_LAG_MS_MIN. */
const BUSY_BATCH_READS = 4096
const BUSY_LAG_MS_MIN = 1000
/**
 * The order of a region is worth less while it has evicted nothing, and its budget and the node's memory are less than
 * half used. From this many reads on, ROOMY_LAG_MS applies to it.
 */
const ROOMY_BATCH_READS = 256
const ROOMY_LAG_MS = 600_000
const EARLY_REPORT_READS = 2048
const UNSENT_READS_MAX = 8192
/** A read is reported if the known use is older than this share of the age of the region's coldest entry. */
const LAG_SHARE = 1 / 8
/** A region that is not full may have very old entries, and must still know its order when it fills. */
const LAG_MS_MAX = 60_000
const LAG_MS_MIN = 10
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
  /** Whether all primaries of the cluster report their reads. Those of earlier releases do not. */
  areReported = false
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
  #batchReads = 0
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

  /** Notes a use at the primary. @param isDue whether to report it even if the known use is recent */
  note(e: EntryIndex, region: Region, isDue: boolean): void {
    if (this.#unsentReads === UNSENT_READS_MAX) return
    if (Number.isNaN(this.#batchMs)) this.#batchMs = this.beginBatch()
    if (region.useLagSetMs !== this.#batchMs) this.#setLag(region)
    const p = this.#catalog.partitionOf(e)
    const clockMs = p.clock.nowMs(this.#batchMs)
    if (!isDue && clockMs - this.lastMs(e) <= this.#lagMs(region)) return
    this.#raise(e, p, clockMs)
    this.#batchReads++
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
    this.#batchReads = 0
    this.#batchMs = Number.NaN
    return this.takeReports()
  }

  /** Lists the entries that were read since their write, in small steps. It ends early if the partition is dropped. */
  *list(partition: number): Generator<Uses, undefined> {
    const p = this.#catalog.findPartition(partition)
    for (let hash = 0; hash < HASH_END && p !== undefined && p.lastReadMs > 0; ) {
      if (this.#catalog.findPartition(partition) !== p) return
      const entries: EntryIndex[] = []
      hash = this.#index.collectSlice(p.directory, hash, LISTED_PER_STEP, entries).nextHash
      const read = entries.filter((e) => this.#table.lastUse(e) !== 0)
      yield {
        clockMs: p.lastReadMs,
        hashes: read.map((e) => this.#table.hash(e)),
        ages: read.map((e) => shorten(p.lastReadMs - this.lastMs(e), Math.floor)),
      }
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
    const duration = Math.max(1, shorten(usedMs - this.#entries.createdAtMs(e), Math.ceil))
    if (duration <= this.#table.lastUse(e)) return
    this.#table.setLastUse(e, duration)
    p.lastReadMs = Math.max(p.lastReadMs, usedMs)
    this.changes++
  }

  #lagMs({ isRoomy, useLagMs }: Region): number {
    if (isRoomy && this.#batchReads >= ROOMY_BATCH_READS) return ROOMY_LAG_MS
    return this.#batchReads < BUSY_BATCH_READS ? useLagMs : Math.max(BUSY_LAG_MS_MIN, 2 * useLagMs)
  }

  #setLag(region: Region): void {
    const { busyBytes, highBytes } = this.#memory
    region.isRoomy = region.evicted === 0 && Math.max(region.budgetShare, busyBytes / highBytes) < 1 / 2
    region.useLagSetMs = this.#batchMs
    region.useLagMs = Math.min(
      LAG_MS_MAX,
      Math.max(LAG_MS_MIN, (this.#batchMs - region.coldestMs) * LAG_SHARE),
    )
  }
}
