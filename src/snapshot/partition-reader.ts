/**
 * Reads one partition from a chain of snapshots. Every entry that was live at the moment of the snapshot is delivered
 * exactly once, in any order.
 *
 * A snapshot stores entry times by the partition's own clock. If the summary and the manifest show that this clock
 * differed from the node's wall clock, the times are converted to wall-clock time, unless `keepsTimes` is set.
 *
 * The reader verifies that each record is present and has the right checksum, that the digest terms (hashes of the live
 * entries) add up to the partition's digest, and that each term has an entry. Errors can occur after entries were
 * delivered, so the sink must be able to discard them.
 *
 * The reader needs memory for a few records, plus about 20 bytes per entry of the partition.
 */

import { digestTerm } from '../engine/digest.ts'
import { carriesTag, isClearedBy, TagInvalidations } from '../engine/engine.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { PIECE_BYTES, piecesOf, readStoredEntry, StoredEntry } from './entry-record.ts'
import { partitionKey } from './layout.ts'
import type { PartitionSummary } from './manifest.ts'
import type { Pace } from './pace.ts'
import { asDamage, type OpenedRecord, type PartitionLayer, type SnapshotChain } from './snapshot-chain.ts'
import { chainCrc, damaged, RecordKind } from './stored-record.ts'
import type { TermTable } from './term-table.ts'

/**
 * Receives the entries of a snapshot. The arguments of a call are valid only until the call returns or its promise
 * settles.
 */
export interface EntrySink {
  /**
   * Receives an entry with an inline value. If the call returns a promise, the reader waits for it before the next
   * entry.
   */
  small(entry: StoredEntry): void | Promise<void>
  /** Receives an entry with a large value. The sink need not read all pieces of the value. */
  large(entry: StoredEntry, pieces: AsyncIterable<Uint8Array>): Promise<void>
}

export interface ReadOptions {
  readonly pace: Pace
  /**
   * Omits entries that have expired by this time, given in milliseconds since the Unix epoch. By default, no entries
   * are omitted.
   */
  readonly nowMs?: number | undefined
  /** Whether to read all records, including records that contain no live entries. */
  readonly everything?: boolean
  /**
   * Whether to skip the conversion of entry times to wall-clock time. Set this if the loaded partition continues to use
   * its own clock.
   */
  readonly keepsTimes?: boolean
}

export interface PartitionRead {
  readonly summary: PartitionSummary
  /** How far the partition's clock was ahead of the wall clock; negative if it was behind. */
  readonly aheadMs: number
  /** The number of entries that were delivered to the sink. */
  readonly entries: number
  readonly expired: number
  readonly storedBytes: number
}

/** The number of entries processed between two checks of whether the time slice has ended. */
const CLOCK_EVERY = 32

/** Decodes the tag invalidations that the partition had at the moment of the snapshot. */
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
  /**
   * The tag invalidations and clears that were still in progress at the snapshot. The reader expires the entries that
   * they affect. If this is undefined, those entries are delivered unchanged.
   */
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

  /**
   * Delivers the partition's entries to the sink. Returns undefined if the snapshot lacks the partition.
   * @throws CacheError DATA_LOSS with the key of the damaged record, and errors of the sink
   */
  async read(): Promise<PartitionRead | undefined> {
    const { everything = false } = this.#options
    const layers = await this.#chain.layers(this.#partition)
    if (layers === undefined) return undefined
    const { id, summary } = layers[0] as PartitionLayer
    // Estimate the offset of the partition's clock from the wall clock. Without an offset, `summary.clockMs` would lie
    // between the snapshot's start and end times. Its distance from that interval is therefore taken as the offset.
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
    if (this.#hidden !== undefined) this.#expireIfHidden(this.#hidden)
    if (this.#aheadMs === 0 || this.#options.keepsTimes === true) return
    set.createdAtMs = Math.max(0, set.createdAtMs - this.#aheadMs)
    if (set.expiresAtMs !== 0) set.expiresAtMs = Math.max(1, set.expiresAtMs - this.#aheadMs)
  }

  /**
   * Shortens the expiry of the current entry if an unfinished tag invalidation or clear affects it. An entry with an
   * invalidated tag expires after its remaining grace period, and a cleared entry expires at once.
   */
  #expireIfHidden({ pending, clears }: TagInvalidations): void {
    const { set, bytes, versionSequence } = this.#entry
    const valueSequence = set.valueEpoch === 0 ? versionSequence : set.valueSequence
    for (const clear of clears)
      if (isClearedBy(clear, set.regionId, valueSequence, bytes, set.keyStart, set.keyEnd))
        set.expiresAtMs = 1
    if (set.tagCount === 0) return
    for (const { regionId, tag, sequence, timeMs, graceMaxMs } of pending) {
      if (sequence <= versionSequence || regionId !== set.regionId) continue
      if (!carriesTag(bytes, set.tagsStart, set.tagsEnd, tag)) continue
      // The invalidated entry expires when its grace period ends. Without a grace period, it gets the expiry time 1
      // (long past), so that every reader omits it.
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
    /** The entries with large values, whose bytes follow in the next records. */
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

/** Yields the pieces of one large value by reading the next records. */
async function* piecesIn(
  bytes: number,
  next: () => Promise<OpenedRecord | undefined>,
  pace: Pace,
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
