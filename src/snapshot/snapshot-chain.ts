/**
 * Gives access to the partitions of a snapshot and of the base snapshots on which it builds, newest first.
 *
 * A partition is divided into hash buckets. For each bucket that has changed, a snapshot lists the *digest terms*
 * (hashes of key and version) of all live entries. The snapshot is then said to *describe* the bucket. The newest list
 * of a bucket determines which entries are live. The entries themselves may be stored in that snapshot or in any older
 * snapshot of the chain. Each listed entry is used once, and all other stored entries are ignored.
 */

import { DIGEST_BUCKETS } from '../engine/digest.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { URGENT } from '../kernel/timing/work-scheduler.ts'
import type { Opener } from '../security/sealer.ts'
import { openerFor } from '../security/storage-keys.ts'
import type { Compression } from './compression.ts'
import { invalidationStampsKey, partitionKey, recordKey, usesKey } from './layout.ts'
import { readTerms } from './live-terms.ts'
import { decodeSummary, type PartitionSummary, type SnapshotManifest } from './manifest.ts'
import type { Pace } from './pace.ts'
import type { RecordSource } from './read-ahead.ts'
import { damaged, openRecord, RecordKind, type StoredRecord, unsealed } from './stored-record.ts'
import { TermTable, toggleTerm } from './term-table.ts'

const OWNS_NOTHING = new Uint8Array(DIGEST_BUCKETS)

export interface OpenedRecord {
  readonly key: string
  readonly kind: number
  readonly crc: number
  readonly storedBytes: number
  readonly raw: Uint8Array
}

/** The part of a partition that is stored in one snapshot of a chain. */
export interface PartitionLayer {
  readonly id: string
  readonly summary: PartitionSummary
  /**
   * A flag for each hash bucket of the partition. It is 1 if this snapshot holds the newest list of the bucket's live
   * entries.
   */
  readonly owns: Uint8Array
}

export class SnapshotChain {
  /** The manifests of the snapshot and its bases, newest first. */
  readonly manifests: readonly SnapshotManifest[]
  readonly #store: RecordSource
  readonly #compression: Compression
  /** The objects that decrypt each snapshot, by snapshot id. */
  readonly #openers = new Map<string, Promise<Opener | undefined>>()

  constructor(store: RecordSource, compression: Compression, manifests: readonly SnapshotManifest[]) {
    this.manifests = manifests
    this.#store = store
    this.#compression = compression
  }

  get newest(): SnapshotManifest {
    return this.manifests[0] as SnapshotManifest
  }

  /**
   * Returns the snapshots that are needed to tell which entries of the partition are live, newest first. An incremental
   * snapshot lists the live entries of only some hash buckets, so older snapshots are added until every bucket is
   * covered. Returns undefined if the newest snapshot lacks the partition.
   * @throws CacheError DATA_LOSS
   */
  async layers(partition: number): Promise<readonly PartitionLayer[] | undefined> {
    if (!this.newest.partitions.includes(partition)) return undefined
    const layers: PartitionLayer[] = []
    const open = new Uint8Array(DIGEST_BUCKETS).fill(1)
    for (const { id } of this.manifests) {
      const summary = await this.summary(id, partition)
      const owns = open.map((missing, bucket) => (missing === 1 && summary.described[bucket] === 1 ? 1 : 0))
      layers.push({ id, summary, owns })
      for (let bucket = 0; bucket < DIGEST_BUCKETS; bucket++) if (owns[bucket] === 1) open[bucket] = 0
      if (!open.includes(1)) return layers
    }
    throw damaged(partitionKey(this.newest.id, partition), 'it refers to a missing snapshot')
  }

  /**
   * Skips the newest `from` snapshots of the chain, and yields the partition's summary from each remaining snapshot.
   * These older snapshots may hold the only copy of entries that have not changed for a long time.
   */
  async *olderLayers(partition: number, from: number): AsyncGenerator<PartitionLayer> {
    for (const { id, partitions } of this.manifests.slice(from)) {
      // The search ends at a snapshot that lacks the partition, because the next newer snapshot then contains the
      // partition in full.
      if (!partitions.includes(partition)) return
      yield { id, summary: await this.summary(id, partition), owns: OWNS_NOTHING }
    }
  }

  /** Reads the summary of a partition in one snapshot. @throws CacheError DATA_LOSS */
  async summary(id: string, partition: number): Promise<PartitionSummary> {
    const key = partitionKey(id, partition)
    const bytes = await this.#store.get(key)
    if (bytes === undefined) throw damaged(key, 'it is missing')
    const record = unsealed(key, openRecord(key, bytes), await this.#openerOf(id))
    if (record.kind !== RecordKind.partition) throw damaged(key, 'it has the wrong record type')
    return decodeSummary(record.body)
  }

  /**
   * Fills `live` with the 64-bit hashes (digest terms) of all live entries.
   * @throws CacheError DATA_LOSS if the combined hashes do not match the partition's digest
   */
  async liveTerms(
    partition: number,
    layers: readonly PartitionLayer[],
    pace: Pace,
    live: TermTable = new TermTable(),
  ): Promise<TermTable> {
    live.clear(layers[0]?.summary.entries)
    const digest = new Uint32Array(DIGEST_BUCKETS * 2)
    const reader = new ByteReader(new Uint8Array(0))
    for (const { id, summary, owns } of layers) {
      for await (const { key, kind, raw } of this.records(id, summary, summary.termsFrom, summary.records)) {
        if (kind !== RecordKind.terms) throw damaged(key, 'it has the wrong record type')
        if (pace.over) await pace.turn(URGENT)
        readTerms(reader.reset(raw, 0, raw.length), (bucket, low, high) => {
          if (owns[bucket] !== 1) return
          live.add(low, high)
          toggleTerm(digest, bucket, low, high)
        })
      }
    }
    const { id, summary } = layers[0] as PartitionLayer
    const key = partitionKey(id, partition)
    if (live.size !== summary.entries) {
      throw damaged(
        key,
        `its summary counts ${summary.entries} entries, but its digest terms count ${live.size}`,
      )
    }
    if (summary.digest.some((word, at) => digest[at] !== word))
      throw damaged(key, 'its digest does not match its terms')
    return live
  }

  /**
   * Yields the records `from` to `to` − 1 of a partition in order, verified and decompressed. @throws CacheError
   * DATA_LOSS
   */
  async *records(
    id: string,
    { partition }: PartitionSummary,
    from: number,
    to: number,
  ): AsyncGenerator<OpenedRecord> {
    let number = from
    if (from < to) {
      for await (const [key, bytes] of this.#store.read(
        recordKey(id, partition, from),
        recordKey(id, partition, to),
      )) {
        const expected = recordKey(id, partition, number++)
        if (key !== expected) throw damaged(expected, 'it is missing')
        yield await this.#open(id, key, bytes)
        // The loop stops at the last expected record. Letting the iterator find the end would cost another read, which
        // doubles the work for small partitions.
        if (number === to) break
      }
    }
    if (number !== to) throw damaged(recordKey(id, partition, number), 'it is missing')
  }

  /**
   * Yields the records that hold the node's table of invalidated tags. Base snapshots are not read, because every
   * snapshot contains the whole table.
   * @throws CacheError DATA_LOSS
   */
  async *invalidationStamps(): AsyncGenerator<OpenedRecord> {
    const { id, markRecords = 0 } = this.newest
    for (let number = 0; number < markRecords; number++)
      yield await this.#record(id, invalidationStampsKey(id, number), RecordKind.invalidationStamps)
  }

  /**
   * Yields the records with a partition's times of last use, newest snapshot first.
   * @param newest the partition's summary in the newest snapshot
   * @throws CacheError DATA_LOSS
   */
  async *uses(newest: PartitionSummary): AsyncGenerator<OpenedRecord> {
    const { partition } = newest
    for (const { id } of this.manifests) {
      const { useRecords = 0, addedUses } = id === this.newest.id ? newest : await this.summary(id, partition)
      for (let number = 0; number < useRecords; number++)
        yield await this.#record(id, usesKey(id, partition, number), RecordKind.uses)
      if (addedUses === undefined) return
    }
  }

  async #record(id: string, key: string, kind: RecordKind): Promise<OpenedRecord> {
    const bytes = await this.#store.get(key)
    if (bytes === undefined) throw damaged(key, 'it is missing')
    const record = await this.#open(id, key, bytes)
    if (record.kind !== kind) throw damaged(key, 'it has the wrong record type')
    return record
  }

  /** Returns the object that decrypts a snapshot, or undefined if the snapshot is not encrypted. */
  #openerOf(id: string): Promise<Opener | undefined> {
    let opener = this.#openers.get(id)
    if (opener === undefined) {
      const sealedWith = this.manifests.find((manifest) => manifest.id === id)?.sealedWith
      opener = openerFor(this.#compression.keys, `snapshot ${id}`, sealedWith)
      this.#openers.set(id, opener)
    }
    return opener
  }

  async #open(id: string, key: string, bytes: Uint8Array): Promise<OpenedRecord> {
    const record = unsealed(key, openRecord(key, bytes), await this.#openerOf(id))
    const { kind, crc } = record
    // Pass on a plain Uint8Array. A Buffer would make V8 discard the optimized code that also reads the clients' frames.
    const { buffer, byteOffset, length } = await this.#unpack(key, record)
    return { key, kind, crc, storedBytes: bytes.length, raw: new Uint8Array(buffer, byteOffset, length) }
  }

  async #unpack(key: string, { packed, rawBytes, body }: StoredRecord): Promise<Uint8Array> {
    if (!packed) {
      if (body.length !== rawBytes) throw damaged(key, 'its length does not match its header')
      return body
    }
    // Validate the length prefix of the compressed data first, because the decompressor uses it without checking.
    const says = new DataView(body.buffer, body.byteOffset, body.byteLength)
    if (body.length < 4 || says.getUint32(0, true) !== rawBytes)
      throw damaged(key, 'its length does not match its header')
    try {
      return await this.#compression.unpack(body)
    } catch (cause) {
      throw damaged(key, 'it cannot be decompressed', cause)
    }
  }
}

/** Converts a PROTOCOL_ERROR into DATA_LOSS, because a malformed record is damaged even if its checksum is correct. */
export function asDamage(key: string, error: unknown): unknown {
  if (!(error instanceof CacheError) || error.code !== 'PROTOCOL_ERROR') return error
  return damaged(key, error.message, error)
}
