/**
 * Reads one partition from a chain of snapshots: each entry that was live when the partition was sealed, once, in any
 * order.
 *
 * Entry times in a snapshot are those of the partition's clock. If that differed from the node's wall clock, as summary
 * and manifest show, they are converted to wall-clock time, unless `keepsTimes` is set.
 *
 * All data is checked: the checksum of each record, that none is missing, that the terms of the live entries give the
 * digest of the sealed partition, and that there is an entry for each term. Errors can occur after entries were
 * delivered, so the sink must be able to discard them.
 *
 * Memory: a few records, and about 20 bytes per entry of the partition.
 */

import { digestTerm } from '../engine/digest.ts'
import { carriesTag, isClearedBy, TagInvalidations } from '../engine/engine.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { PIECE_BYTES, piecesOf, readStoredEntry, StoredEntry } from './entry-record.ts'
import { partitionKey } from './layout.ts'
import type { PartitionSummary } from './manifest.ts'
import { asDamage, type OpenedRecord, type PartitionLayer, type SnapshotChain } from './snapshot-chain.ts'
import { chainCrc, damaged, RecordKind } from './stored-record.ts'
import type { TermTable } from './term-table.ts'
import type { TimeSlicer } from './time-slicer.ts'

/** Receives the entries. Arguments are valid during the call, until its promise settles. */
export interface EntrySink {
  /** If it returns a promise, the next entry follows once that has settled. */
  small(entry: StoredEntry): void | Promise<void>
  /** Called once for each large value. It may read only some of the pieces. */
  large(entry: StoredEntry, pieces: AsyncIterable<Uint8Array>): Promise<void>
}

export interface ReadOptions {
  readonly pace: TimeSlicer
  /** Entries that expired by then are omitted, in milliseconds since the Unix epoch. Default: none are omitted. */
  readonly nowMs?: number | undefined
  /** Also reads records without live entries. */
  readonly everything?: boolean
  /** Keeps entry times in the partition's clock, for a partition that continues with it. */
  readonly keepsTimes?: boolean
}

export interface PartitionRead {
  readonly summary: PartitionSummary
  /** How far the partition's clock was ahead of the wall clock; negative if it was behind. */
  readonly aheadMs: number
  /** Delivered entries. */
  readonly entries: number
  readonly expired: number
  readonly storedBytes: number
}

/** Entries between two checks of the clock. */
const CLOCK_EVERY = 32

/** The tags that were invalidated when the partition was sealed. */
export function invalidationsOf({ invalidations }: PartitionSummary): TagInvalidations | undefined {
  if (invalidations === undefined) return undefined
  return TagInvalidations.read(new ByteReader(Buffer.from(invalidations, 'base64')))
}

export class PartitionReader {
  readonly #chain: SnapshotChain
  readonly #partition: number
  readonly #sink: EntrySink
  readonly #options: ReadOptions
  readonly #reader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #entry: StoredEntry = new StoredEntry()
  readonly #term: Uint32Array = new Uint32Array(2)
  /** Hides entries; undefined if the reader shall deliver these too. */
  #hidden: TagInvalidations | undefined
  #aheadMs = 0
  #entries = 0
  #expired = 0
  #storedBytes = 0

  constructor(chain: SnapshotChain, partition: number, sink: EntrySink, options: ReadOptions) {
    this.#chain = chain
    this.#partition = partition
    this.#sink = sink
    this.#options = options
  }

  /** @throws CacheError DATA_LOSS with the key of the record, and errors of the sink */
  async read(): Promise<PartitionRead | undefined> {
    const { everything = false } = this.#options
    const layers = await this.#chain.layers(this.#partition)
    if (layers === undefined) return undefined
    const { id, summary } = layers[0] as PartitionLayer
    // The partition was sealed between these times.
    const { startedMs, finishedMs } = this.#chain.newest
    this.#aheadMs = summary.clockMs - Math.min(finishedMs, Math.max(startedMs, summary.clockMs))
    if (this.#options.keepsTimes !== true) this.#hidden = invalidationsOf(summary)
    const live = await this.#chain.liveTerms(this.#partition, layers, this.#options.pace)
    for (const layer of layers) {
      if (live.size === 0 && !everything) break
      await this.#readLayer(layer, live, everything)
    }
    if (live.size > 0) {
      for await (const layer of this.#chain.olderLayers(this.#partition, layers.length)) {
        await this.#readLayer(layer, live, everything)
        if (live.size === 0) break
      }
    }
    if (live.size > 0)
      throw damaged(partitionKey(id, this.#partition), `${live.size} of its entries are missing`)
    return {
      summary,
      aheadMs: this.#aheadMs,
      entries: this.#entries,
      expired: this.#expired,
      storedBytes: this.#storedBytes,
    }
  }

  async #readLayer({ id, summary }: PartitionLayer, live: TermTable, everything: boolean): Promise<void> {
    const { pace } = this.#options
    const end = everything ? summary.records : summary.termsFrom
    const records = this.#chain.records(id, summary, 0, end)
    let crc = 0
    const next = async (): Promise<OpenedRecord | undefined> => {
      const { done, value } = await records.next()
      if (done === true) return undefined
      crc = chainCrc(crc, value.crc)
      this.#storedBytes += value.storedBytes
      pace.moved(value.raw.length)
      return value
    }
    try {
      for (let record = await next(); record !== undefined; record = await next()) {
        if (pace.over || pace.isThrottled) await pace.turn()
        if (record.kind === RecordKind.terms && everything) continue
        if (record.kind !== RecordKind.entries) throw damaged(record.key, 'it has the wrong record type')
        try {
          await this.#readRecord(record, live, next)
        } catch (error) {
          throw asDamage(record.key, error)
        }
        if (live.size === 0 && !everything) return
      }
    } finally {
      await records.return(undefined)
    }
    if (everything && crc !== summary.crc)
      throw damaged(partitionKey(id, this.#partition), 'its records differ from those that were written')
  }

  #readEntry(reader: ByteReader): void {
    readStoredEntry(reader, this.#entry)
    const { set } = this.#entry
    if (this.#hidden !== undefined) this.#endHidden(this.#hidden)
    if (this.#aheadMs === 0 || this.#options.keepsTimes === true) return
    set.createdAtMs = Math.max(0, set.createdAtMs - this.#aheadMs)
    if (set.expiresAtMs !== 0) set.expiresAtMs = Math.max(1, set.expiresAtMs - this.#aheadMs)
  }

  /** An entry of an invalidated tag ends with its remaining grace period, and a cleared one at once. */
  #endHidden({ pending, clears }: TagInvalidations): void {
    const { set, bytes, versionSequence } = this.#entry
    const valueSequence = set.valueEpoch === 0 ? versionSequence : set.valueSequence
    for (const clear of clears)
      if (isClearedBy(clear, set.regionId, valueSequence, bytes, set.keyStart, set.keyEnd))
        set.expiresAtMs = 1
    if (set.tagCount === 0) return
    for (const { regionId, tag, sequence, timeMs, graceMaxMs } of pending) {
      if (sequence <= versionSequence || regionId !== set.regionId) continue
      if (!carriesTag(bytes, set.tagsStart, set.tagsEnd, tag)) continue
      // An entry without a grace period ends at once, so long ago that every reader omits it.
      const endMs = Math.max(
        1,
        Math.min(set.graceMs, graceMaxMs) > 0 ? timeMs + Math.min(set.graceMs, graceMaxMs) : 1,
      )
      if (set.expiresAtMs === 0 || endMs < set.expiresAtMs) set.expiresAtMs = endMs
    }
  }

  async #readRecord(
    { raw }: OpenedRecord,
    live: TermTable,
    next: () => Promise<OpenedRecord | undefined>,
  ): Promise<void> {
    const { pace, nowMs = Number.NEGATIVE_INFINITY, keepsTimes } = this.#options
    const endMs = keepsTimes === true ? nowMs + this.#aheadMs : nowMs
    const reader = this.#reader.reset(raw, 0, raw.length)
    const entry = this.#entry
    const term = this.#term
    /** Entries whose values are in the next records. */
    const large: { readonly at: number; readonly counts: boolean }[] = []
    for (let seen = 1; reader.remaining > 0; seen++) {
      const at = reader.at
      this.#readEntry(reader)
      digestTerm(entry.hash, entry.versionEpoch, entry.versionSequence, term)
      let counts = live.take(term[0] as number, term[1] as number)
      if (counts && entry.set.expiresAtMs !== 0 && entry.set.expiresAtMs <= endMs) {
        this.#expired++
        counts = false
      }
      if (counts) this.#entries++
      if (entry.largeBytes !== undefined) large.push({ at, counts })
      else if (counts) {
        const wait = this.#sink.small(entry)
        if (wait !== undefined) await wait
      }
      if (seen % CLOCK_EVERY === 0 && pace.over) await pace.turn()
    }
    for (const { at, counts } of large) {
      this.#readEntry(reader.reset(raw, at, raw.length))
      const pieces = piecesIn(entry.largeBytes as number, next, pace)
      if (counts) await this.#sink.large(entry, pieces)
      // Skips the pieces that the sink did not read.
      for await (const _ of pieces);
    }
  }
}

/** The pieces of one large value, from the next records. */
async function* piecesIn(
  bytes: number,
  next: () => Promise<OpenedRecord | undefined>,
  pace: TimeSlicer,
): AsyncGenerator<Uint8Array> {
  const pieces = piecesOf(bytes)
  for (let piece = 0; piece < pieces; piece++) {
    const record = await next()
    const length = Math.min(PIECE_BYTES, bytes - piece * PIECE_BYTES)
    if (record?.kind !== RecordKind.piece || record.raw.length !== length)
      throw damaged(record?.key ?? 'after the last one', 'a piece of a large value is missing')
    if (pace.over) await pace.turn()
    yield record.raw
  }
}
