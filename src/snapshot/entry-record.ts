/**
 * Encodes the entries of snapshots. An entry consists of its key hash, its version, and the `set` effect that would
 * store it (replication/log/effects.ts). The hash is included so that a snapshot can be verified without the cluster's
 * secret.
 *
 * `entry := hash:u32 epoch:varint sequence:u48 set`
 *
 * Large values are not stored inline. The effect's `stageId` field holds the value's length instead, and the bytes
 * follow in the next records, in the order of the entries.
 */

import type { Engine, EntryIndex, LargeValue } from '../engine/engine.ts'
import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { Effect, EffectKind, readEffect } from '../replication/log/effects.ts'
import { EntryEncoder } from '../replication/log/entry-encoder.ts'
import { isAbsence } from '../wire/absences.ts'

/** The size of the pieces into which a large value is split. Each piece is stored as one record. */
export const PIECE_BYTES: number = 256 * 1024

/** Collects the encoded entries of one snapshot record, and references to their large values. */
export class EntryBatch {
  readonly writer: ByteWriter
  readonly large: LargeValue[] = []
  largeBytes = 0
  entries = 0
  /** Whether the previous release would misread any added entry. `clear` does not reset this flag. */
  needsNewestFormat = false
  readonly #engine: Engine
  readonly #encoder: EntryEncoder

  constructor(engine: Engine, writer: ByteWriter) {
    this.writer = writer
    this.#engine = engine
    this.#encoder = new EntryEncoder(engine)
  }

  /** Size of the record so far. */
  get bytes(): number {
    return this.writer.length
  }

  /** Adds an entry. Its large value is retained until `clear`. */
  add(e: EntryIndex): void {
    const engine = this.#engine
    const large = engine.largeValue(e)
    const w = this.writer
    w.uint32(engine.hash(e))
    w.varint(engine.versionEpoch(e))
    w.uint48(engine.versionSequence(e))
    this.#encoder.writeSet(e, w, large?.totalBytes)
    if (engine.recordedTtlMs(e) > 0 || isAbsence(engine.codec(e))) this.needsNewestFormat = true
    this.entries++
    if (large === undefined) return
    this.large.push(large.retain())
    this.largeBytes += large.totalBytes
  }

  /** Removes the large values from the batch and returns them. The caller must release them. */
  takeLarge(): LargeValue[] {
    this.largeBytes = 0
    return this.large.splice(0)
  }

  clear(): void {
    this.writer.clear()
    for (const value of this.takeLarge()) value.release()
    this.entries = 0
  }
}

/**
 * One decoded entry of a snapshot. All its offsets point into `bytes`. The reader reuses a single instance for all
 * entries.
 */
export class StoredEntry {
  bytes: Uint8Array = new Uint8Array(0)
  hash = 0
  versionEpoch = 0
  versionSequence = 0
  /** The entry's region, key, codec, times and tags, and also its value unless the value is large. */
  readonly set: Effect = new Effect()

  /** The length of the entry's large value, or undefined if the value is stored inline. */
  get largeBytes(): number | undefined {
    return this.set.staged ? this.set.stageId : undefined
  }
}

/** Reads the next entry. @throws CacheError PROTOCOL_ERROR if it is malformed */
export function readStoredEntry(r: ByteReader, entry: StoredEntry): void {
  entry.bytes = r.bytes
  entry.hash = r.uint32()
  entry.versionEpoch = r.varint()
  entry.versionSequence = r.uint48()
  readEffect(r, entry.set)
  if (entry.set.kind !== EffectKind.set || entry.set.hasId)
    throw new CacheError('PROTOCOL_ERROR', 'a snapshot entry is not a plain set')
}

/** Returns the number of records needed to store a large value of this size. */
export function piecesOf(largeBytes: number): number {
  return Math.ceil(largeBytes / PIECE_BYTES)
}
