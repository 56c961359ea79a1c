/**
 * Writes one snapshot of a node, partition by partition, in time slices while the node keeps serving.
 *
 * The manifest lists the valid data, and is written last and synced. Until then, and after an error, the snapshot does
 * not exist. A partition is skipped if it leaves the node or changes faster than it can be read. The manifest records
 * such a partition with the reason, and the other partitions remain valid.
 *
 * The writer needs memory for 1 MiB of unwritten records, the large values of one time slice (retained, not copied),
 * and about 32 bytes per entry of one partition.
 */

import { DIGEST_BUCKETS } from '../engine/digest.ts'
import { type Engine, type InvalidationStamps, type LargeValue, WHOLE_TABLE } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import { URGENT } from '../kernel/timing/work-scheduler.ts'
import type { Sealer } from '../security/sealer.ts'
import type { RegionRecord } from '../topology/topology.ts'
import type { Compression } from './compression.ts'
import { EntryBatch, PIECE_BYTES, piecesOf } from './entry-record.ts'
import { invalidationStampsKey, manifestKey, partitionKey, partitionRange, recordKey } from './layout.ts'
import type { LiveTerms } from './live-terms.ts'
import {
  encodeJson,
  FORMAT,
  type PartitionSummary,
  PREVIOUS_FORMAT,
  type SkippedPartition,
  type SnapshotManifest,
  type SnapshotPosition,
} from './manifest.ts'
import type { Pace } from './pace.ts'
import { PartitionWalk, sameBuckets } from './partition-walk.ts'
import { RecordPipe } from './record-pipe.ts'
import { saveUses } from './saved-uses.ts'
import type { PartitionLayer, SnapshotChain } from './snapshot-chain.ts'
import type { SnapshotStore } from './snapshot-store.ts'
import { chainCrc, RecordKind } from './stored-record.ts'
import { TermTable } from './term-table.ts'
import { WriterMemory } from './writer-memory.ts'

/** The data of the node that the snapshot writer reads. */
export interface SnapshotSource {
  readonly engine: Engine
  /**
   * The node's table of invalidated tags. A backup omits the table, because backed-up entries are restored as new
   * writes.
   */
  readonly invalidationStamps?: InvalidationStamps | undefined
  /** Whether to save the times of last use, which a backup omits too. */
  readonly savesUses?: boolean
  /** Returns the partitions to write, in ascending order. */
  partitions(): readonly number[]
  /** Returns the partition's current log position, or undefined if this node has no complete copy of the partition. */
  position(partition: number): SnapshotPosition | undefined
  /**
   * Returns the partition's mark of an orderly stop, which is saved when the node stops. The writer reads this
   * state and the partition's final log position in the same event-loop turn.
   */
  stop?(partition: number): SnapshotPosition['stop']
  regions(): readonly RegionRecord[]
}

export interface SnapshotProgress {
  readonly partitionsDone: number
  readonly partitions: number
  readonly writtenEntries: number
  readonly rawBytes: number
}

export interface SnapshotWriterOptions {
  readonly id: string
  readonly clusterId: string
  readonly node: string
  /** The earlier snapshots on which this incremental snapshot builds, or undefined for a full snapshot. */
  readonly base: SnapshotChain | undefined
  readonly store: SnapshotStore
  readonly compression: Compression
  /** Encrypts the snapshot. */
  readonly sealer?: Sealer | undefined
  readonly source: SnapshotSource
  /** Buffers that no running writer uses. By default the writer allocates its own. */
  readonly memory?: WriterMemory
  readonly pace: Pace
  readonly clock: Clock
  readonly log: Log
  readonly onProgress?: ((progress: SnapshotProgress) => void) | undefined
  /**
   * The scan of a partition is abandoned if more than this number of changed keys are waiting to be read again. Only
   * tests set this option.
   */
  readonly changesMax?: number | undefined
}

/** Entries are stored in groups, called records. A new record begins when the current record reaches this size. */
const RECORD_BYTES = 224 * 1024
/** A record is compressed in one step, so it is smaller while calls arrive. */
const SHORT_RECORD_BYTES = 48 * 1024
/**
 * The maximum number of attempts to read one partition. An attempt is repeated if too many entries changed during it.
 */
const WALKS_MAX = 4
/** The maximum number of time slices spent on rereading changed entries after the whole partition has been visited. */
const REREAD_SLICES_MAX = 2500
const TIMED_REREADS_MAX = 500

interface Seal {
  readonly position: SnapshotPosition
  readonly digest: Uint32Array
  readonly entries: number
  readonly invalidations: string | undefined
}

/** The running checksum and sizes of the records encoded for one partition. */
interface Tally {
  crc: number
  rawBytes: number
  storedBytes: number
}

export class SnapshotWriter {
  readonly #options: SnapshotWriterOptions
  readonly #memory: WriterMemory
  readonly #pipe: RecordPipe
  readonly #batches: EntryBatch[] = []
  readonly #freeBatches: EntryBatch[] = []
  readonly #done: number[] = []
  readonly #skipped: SkippedPartition[] = []
  /** The hashes of the current partition's entries in the base snapshot. The table is reused for every partition. */
  readonly #known: TermTable = new TermTable()
  #partitions = 0
  #entries = 0
  #writtenEntries = 0
  #records = 0
  #stampRecords = 0
  /** Whether any written partition has an invalidated tag whose entries have not been removed yet. */
  readonly #total: Tally = { crc: 0, rawBytes: 0, storedBytes: 0 }

  constructor(options: SnapshotWriterOptions) {
    this.#options = options
    this.#memory = options.memory ?? new WriterMemory()
    this.#pipe = new RecordPipe(options.store, options.compression, options.sealer, this.#memory.arena)
  }

  /**
   * Writes the snapshot and returns its manifest.
   * @throws CacheError STORAGE_FAILED or ABORTED, in which case no part of the snapshot is valid
   */
  async write(): Promise<SnapshotManifest> {
    const { source, clock, log, id } = this.#options
    const startedMs = clock.wallMs()
    try {
      const partitions = source.partitions()
      this.#partitions = partitions.length
      for (const partition of partitions) {
        const reason = await this.#writePartition(partition)
        if (reason === undefined) {
          this.#done.push(partition)
        } else {
          await this.#skip(partition, reason)
          log.warn('a partition is left out of a snapshot', { snapshot: id, partition, reason })
        }
        this.#report()
      }
      await this.#writeInvalidationStamps()
      // The flush encodes all remaining records, which completes the sizes and the checksum for the manifest.
      await this.#pipe.flush()
      return await this.#writeManifest(startedMs)
    } finally {
      await this.#pipe.end()
      for (const batch of this.#batches) batch.clear()
    }
  }

  /** Writes one partition. @returns the reason for skipping the partition, or undefined if it was written */
  async #writePartition(partition: number): Promise<string | undefined> {
    const { engine } = this.#options.source
    if (this.#position(partition) === undefined) return NOT_HELD
    // An empty partition is written in full instead of incrementally, because that is cheaper than reading the base
    // snapshot.
    let base = engine.entries(partition) === 0 ? undefined : await this.#baseOf(partition)
    if (this.#position(partition) === undefined) return NOT_HELD
    const tally: Tally = { crc: 0, rawBytes: 0, storedBytes: 0 }
    const numbers = { next: 0, writtenEntries: 0 }
    for (let walks = 0; walks < WALKS_MAX; walks++) {
      const { terms } = this.#memory
      terms.clear()
      const asBase =
        base === undefined
          ? new Uint8Array(DIGEST_BUCKETS)
          : sameBuckets(engine.digest(partition), (base.layers[0] as PartitionLayer).summary.digest)
      const { changesMax } = this.#options
      const walk = new PartitionWalk({
        engine,
        partition,
        asBase,
        terms,
        ...(changesMax === undefined ? {} : { changesMax }),
      })
      try {
        const seal = await this.#walk(partition, walk, base, tally, numbers, walks > 0)
        if (seal === 'left') return NOT_HELD
        if (seal === 'overrun') continue
        if (seal === 'damaged base') {
          base = undefined
          continue
        }
        return await this.#finishPartition(partition, seal, terms, walk.described, tally, numbers, base)
      } finally {
        walk.stop()
      }
    }
    return 'its entries were changed faster than they could be read'
  }

  /**
   * Reads and writes the entries of a partition until the written data matches the partition's state at a single
   * moment.
   */
  async #walk(
    partition: number,
    walk: PartitionWalk,
    base: PartitionBase | undefined,
    tally: Tally,
    numbers: Numbers,
    isUrgent: boolean,
  ): Promise<Seal | 'left' | 'overrun' | 'damaged base'> {
    const { pace, source } = this.#options
    let chases = 0
    let batch = this.#takeBatch()
    const giveUp = <T>(why: T): T => {
      batch.clear()
      this.#freeBatches.push(batch)
      return why
    }
    for (;;) {
      if (base !== undefined && walk.known === undefined && !walk.passed) {
        walk.known = await this.#unlessDamaged(partition, base.terms())
        if (walk.known === undefined) return giveUp('damaged base')
      }
      // An empty or unchanged partition is handled without yielding to the event loop, if the time slice allows.
      // Yielding for each of a thousand partitions would take seconds on a busy node.
      const isTrivial = walk.held && (walk.whole || source.engine.entries(partition) === 0)
      if (!isTrivial || pace.over) await pace.turn(isUrgent ? URGENT : walk.urgency)
      if (!walk.held) return giveUp('left')
      const before = batch.bytes + batch.largeBytes
      // A walk that does not catch up with the changes in short slices gets slices that only their bytes limit.
      walk.slice(
        batch,
        isUrgent || chases > TIMED_REREADS_MAX ? { sliceBytes: pace.sliceBytes, over: false } : pace,
      )
      pace.moved(batch.bytes + batch.largeBytes - before)
      if (walk.overrun || (walk.passed && ++chases > REREAD_SLICES_MAX)) return giveUp('overrun')
      let seal: Seal | undefined
      if (walk.whole) {
        // The data read so far matches the engine right now. Capture the log position and digest before yielding to the
        // event loop, where a write could change them.
        const position = this.#position(partition)
        if (position === undefined) return giveUp('left')
        const { engine } = source
        const stop = source.stop?.(partition)
        seal = {
          position: { ...position, ...(stop && { stop }) },
          digest: engine.digest(partition).slice(),
          entries: engine.entries(partition),
          invalidations: this.#invalidations(partition),
        }
        walk.stop()
      }
      const recordBytes = pace.hasCalls ? SHORT_RECORD_BYTES : RECORD_BYTES
      if (seal !== undefined || batch.bytes >= recordBytes || batch.large.length > 0) {
        await this.#emit(partition, batch, tally, numbers)
        if (seal !== undefined) return seal
        this.#report()
        batch = this.#takeBatch()
      }
    }
  }

  /**
   * Writes the node's table of invalidated tags. The table is written after the last partition, so that it is at least
   * as recent as every saved entry (R129).
   */
  async #writeInvalidationStamps(): Promise<void> {
    const { source, clock, pace, id } = this.#options
    for (const section of source.invalidationStamps?.sections(WHOLE_TABLE, () => clock.monotonicMs()) ?? []) {
      const raw = section.slice()
      await this.#pipe.add({
        key: invalidationStampsKey(id, this.#stampRecords++),
        kind: RecordKind.invalidationStamps,
        raw,
        framed: (_, storedBytes) => {
          this.#total.rawBytes += raw.length
          this.#total.storedBytes += storedBytes
        },
      })
      this.#records++
      pace.moved(raw.length)
      if (pace.over) await pace.turn()
    }
  }

  #invalidations(partition: number): string | undefined {
    const invalidations = this.#options.source.engine.tags.invalidations(partition)
    if (invalidations === undefined) return undefined
    const w = new ByteWriter()
    invalidations.write(w)
    return Buffer.from(w.toBytes()).toString('base64')
  }

  /** Writes the batch, followed by its large values. */
  async #emit(partition: number, batch: EntryBatch, tally: Tally, numbers: Numbers): Promise<void> {
    const { pace, id } = this.#options
    if (batch.entries === 0) {
      this.#freeBatches.push(batch)
      return
    }
    numbers.writtenEntries += batch.entries
    const large = batch.takeLarge()
    try {
      const raw = batch.writer.bytes.subarray(0, batch.bytes)
      await this.#pipe.add({
        key: recordKey(id, partition, numbers.next++),
        kind: RecordKind.entries,
        raw,
        framed: (crc, storedBytes) => {
          count(tally, crc, raw.length, storedBytes)
          batch.clear()
          this.#freeBatches.push(batch)
        },
      })
      for (const value of large) {
        for (let piece = 0; piece < piecesOf(value.totalBytes); piece++) {
          if (pace.over) await pace.turn(URGENT)
          await this.#emitPiece(partition, value, piece, tally, numbers)
        }
      }
    } finally {
      for (const value of large) value.release()
    }
  }

  #emitPiece(
    partition: number,
    value: LargeValue,
    piece: number,
    tally: Tally,
    numbers: Numbers,
  ): Promise<void> {
    const from = piece * PIECE_BYTES
    const raw = Buffer.concat(value.views(from, Math.min(PIECE_BYTES, value.totalBytes - from)))
    return this.#pipe.add({
      key: recordKey(this.#options.id, partition, numbers.next++),
      kind: RecordKind.piece,
      raw,
      framed: (crc, storedBytes) => count(tally, crc, raw.length, storedBytes),
    })
  }

  /**
   * Finishes a fully read partition by writing the hashes of its live entries (digest terms) and its summary.
   * @returns the reason for a failure, or undefined on success
   */
  async #finishPartition(
    partition: number,
    seal: Seal,
    terms: LiveTerms,
    described: readonly number[],
    tally: Tally,
    numbers: Numbers,
    base: PartitionBase | undefined,
  ): Promise<string | undefined> {
    const { pace, id, source } = this.#options
    const termsFrom = numbers.next
    const digest = new Uint32Array(DIGEST_BUCKETS * 2)
    for (const raw of terms.sections(digest)) {
      if (pace.over) await pace.turn(URGENT)
      await this.#pipe.add({
        key: recordKey(id, partition, numbers.next++),
        kind: RecordKind.terms,
        raw,
        dense: true,
        framed: (crc, storedBytes) => count(tally, crc, raw.length, storedBytes),
      })
    }
    // The digest of the entries read must equal the engine's digest. This is the only check that no change was missed.
    const same = sameBuckets(digest, seal.digest)
    if (described.some((walked, bucket) => walked === 1 && same[bucket] !== 1))
      return 'the entries read do not match its digest; please report this'
    const target = { id, partition, pipe: this.#pipe, pace, sizes: tally }
    const uses = source.savesUses ? await saveUses(source.engine, base?.layers[0]?.summary, target) : {}
    const { next: records, writtenEntries } = numbers
    const summary = (): PartitionSummary => ({
      partition,
      ...seal.position,
      entries: seal.entries,
      writtenEntries,
      rawBytes: tally.rawBytes,
      storedBytes: tally.storedBytes,
      records,
      termsFrom,
      crc: tally.crc,
      digest: [...seal.digest],
      ...(seal.invalidations === undefined ? {} : { invalidations: seal.invalidations }),
      ...uses,
      described,
    })
    await this.#pipe.add({
      key: partitionKey(id, partition),
      kind: RecordKind.partition,
      raw: () => encodeJson(summary()),
      framed: (crc, storedBytes) => {
        count(this.#total, crc, tally.rawBytes, tally.storedBytes + storedBytes)
      },
    })
    this.#entries += seal.entries
    this.#writtenEntries += writtenEntries
    this.#records += records + (uses.useRecords ?? 0) + 1
    return undefined
  }

  async #writeManifest(startedMs: number): Promise<SnapshotManifest> {
    const { id, base, clusterId, node, source, clock, sealer } = this.#options
    const manifest: SnapshotManifest = {
      format: this.#batches.some((batch) => batch.needsNewestFormat) ? FORMAT : PREVIOUS_FORMAT,
      id,
      kind: base === undefined ? 'full' : 'incremental',
      base: base?.newest.id ?? null,
      chain: (base?.manifests.length ?? 0) + 1,
      clusterId,
      node,
      startedMs,
      finishedMs: clock.wallMs(),
      partitions: this.#done,
      skipped: this.#skipped,
      regions: source.regions(),
      entries: this.#entries,
      writtenEntries: this.#writtenEntries,
      rawBytes: this.#total.rawBytes,
      storedBytes: this.#total.storedBytes,
      records: this.#records,
      crc: this.#total.crc,
      ...(this.#stampRecords === 0 ? {} : { markRecords: this.#stampRecords }),
      ...(sealer === undefined ? {} : { sealedWith: sealer.sealedWith }),
    }
    await this.#pipe.add({
      key: manifestKey(id),
      kind: RecordKind.manifest,
      raw: () => encodeJson(manifest),
      framed: () => {},
    })
    await this.#pipe.flush({ sync: true })
    return manifest
  }

  async #skip(partition: number, reason: string): Promise<void> {
    await this.#pipe.flush()
    const { from, to } = partitionRange(this.#options.id, partition)
    await this.#options.store.clear(from, to)
    this.#skipped.push({ partition, reason })
  }

  /**
   * Returns the partition's data in the base snapshot. Returns undefined if that data is missing or damaged, and the
   * partition is then written in full.
   */
  async #baseOf(partition: number): Promise<PartitionBase | undefined> {
    const { base } = this.#options
    if (base === undefined) return undefined
    const layers = await this.#unlessDamaged(partition, base.layers(partition))
    return (
      layers && { layers, terms: () => base.liveTerms(partition, layers, this.#options.pace, this.#known) }
    )
  }

  async #unlessDamaged<T>(partition: number, reading: Promise<T>): Promise<T | undefined> {
    try {
      return await reading
    } catch (error) {
      if (!(error instanceof CacheError) || error.code !== 'DATA_LOSS') throw error
      const { log, id } = this.#options
      log.warn('a partition is written in full because the previous snapshot is damaged', {
        snapshot: id,
        partition,
        why: error.message,
      })
      return undefined
    }
  }

  #position(partition: number): SnapshotPosition | undefined {
    const { source } = this.#options
    return source.engine.hasPartition(partition) ? source.position(partition) : undefined
  }

  #takeBatch(): EntryBatch {
    const spare = this.#freeBatches.pop()
    if (spare !== undefined) return spare
    const batch = new EntryBatch(this.#options.source.engine, this.#memory.batch(this.#batches.length))
    this.#batches.push(batch)
    return batch
  }

  #report(): void {
    this.#options.onProgress?.({
      partitionsDone: this.#done.length + this.#skipped.length,
      partitions: this.#partitions,
      writtenEntries: this.#writtenEntries,
      rawBytes: this.#total.rawBytes,
    })
  }
}

const NOT_HELD = 'this node does not hold it, or not whole'

interface PartitionBase {
  readonly layers: readonly PartitionLayer[]
  terms(): Promise<TermTable>
}

interface Numbers {
  next: number
  writtenEntries: number
}

function count(tally: Tally, crc: number, rawBytes: number, storedBytes: number): void {
  tally.crc = chainCrc(tally.crc, crc)
  tally.rawBytes += rawBytes
  tally.storedBytes += storedBytes
}
