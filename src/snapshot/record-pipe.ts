/**
 * Compresses records and writes them to the store in order, in batches of about 200 KiB. `add` waits while more than
 * IN_FLIGHT_BYTES are unwritten. Free disk space is checked before the first batch and after every ROOM_EVERY_BYTES.
 *
 * A record is stored compressed only if that saves an eighth. After a record fails to shrink, compression is skipped
 * for the next few records, because compressing already compressed data costs as much as all other work together.
 */

import { CacheError } from '../kernel/errors.ts'
import type { DurableChange } from '../kernel/storage/durable-store.ts'
import type { Sealer } from '../security/sealer.ts'
import type { Compression, Packed } from './compression.ts'
import type { SnapshotStore } from './snapshot-store.ts'
import { frameRecord, HEAD_BYTES, RecordKind, sealName } from './stored-record.ts'

/**
 * The size at which a batch is written. The store copies each batch synchronously, which would take milliseconds for a
 * larger batch.
 */
const BATCH_BYTES = 192 * 1024
const IN_FLIGHT_BYTES = 1024 * 1024
/**
 * For the limit IN_FLIGHT_BYTES, each record that will be compressed counts as at least this large. Even a small record
 * occupies full-size compression buffers.
 */
const RECORD_BYTES_MIN = 192 * 1024
const ROOM_EVERY_BYTES = 4 * 1024 * 1024
/**
 * If compression does not shrink a record, this many following records are stored without trying compression. The
 * number doubles each time that happens, up to UNTRIED_MAX.
 */
const UNTRIED_MIN = 1
const UNTRIED_MAX = 32
/** The minimum size of a record for compression to be tried. */
const PACK_FROM_BYTES = 256

/** The size of the batch buffer, which fits a nearly full batch plus the largest usual record. */
const ARENA_BYTES = 576 * 1024

export function newArena(): Uint8Array {
  return new Uint8Array(Buffer.allocUnsafeSlow(ARENA_BYTES).buffer)
}

export interface AddedRecord {
  readonly key: string
  readonly kind: RecordKind
  /**
   * The record's content, or a function that returns it. The function is called once all earlier records are encoded,
   * and its result is not compressed.
   */
  readonly raw: Uint8Array | (() => Uint8Array)
  /** Whether the content is random-looking data, for which compression is not tried. */
  readonly dense?: boolean
  /** Called when the record has been encoded with its header and checksum. `raw` may then be reused. */
  framed(crc: number, storedBytes: number): void
}

export class RecordPipe {
  readonly #store: SnapshotStore
  readonly #compression: Compression
  readonly #sealer: Sealer | undefined
  #tail: Promise<void> = Promise.resolve()
  #inFlightBytes = 0
  #batch: DurableChange[] = []
  #batchBytes = 0
  /** Bytes written since the last check of free disk space. */
  #uncheckedBytes = Number.POSITIVE_INFINITY
  /**
   * The shared buffer for the encoded records of one batch. A separate buffer per record would keep the garbage
   * collector busy.
   */
  readonly #arena: Uint8Array
  #arenaUsed = 0
  #untried = 0
  #untriedNext = UNTRIED_MIN
  #error: unknown

  /** @param sealer encrypts all records but the manifest */
  constructor(
    store: SnapshotStore,
    compression: Compression,
    sealer?: Sealer,
    arena: Uint8Array = newArena(),
  ) {
    this.#arena = arena
    this.#sealer = sealer
    this.#store = store
    this.#compression = compression
  }

  /**
   * Queues a record, and resolves once there is room for more records.
   * @throws the error of an earlier record, after which no further record is written
   */
  async add(record: AddedRecord): Promise<void> {
    const bytes = weightOf(record)
    this.#inFlightBytes += bytes
    const packed = this.#pack(record)
    // This only prevents an unhandled rejection. The error is handled below, where `packed` is awaited.
    packed.catch(() => {})
    this.#tail = this.#tail.then(async () => {
      if (this.#error !== undefined) {
        // Skip this record, because an earlier record has failed. Its compression may still be running, so release the
        // compressed buffer once that has finished.
        packed.then(
          (one) => one?.release(),
          () => {},
        )
        return
      }
      try {
        this.#frame(record, await packed)
        if (this.#batchBytes >= BATCH_BYTES) await this.#write(false)
      } catch (error) {
        this.#error = error
      }
      this.#inFlightBytes -= bytes
    })
    if (this.#inFlightBytes > IN_FLIGHT_BYTES) await this.#tail
    this.#check()
  }

  /** Resolves once all added records are written. With `sync`, also waits until they are durable on disk. */
  async flush(options: { readonly sync: boolean } = { sync: false }): Promise<void> {
    await this.#tail
    this.#check()
    if (this.#batch.length > 0 || options.sync) await this.#write(options.sync)
  }

  /** Closes the pipe to further records, and resolves once no work is in progress. */
  async end(): Promise<void> {
    this.#error ??= new CacheError('CLOSED', 'the snapshot has ended')
    await this.#tail
  }

  #check(): void {
    if (this.#error !== undefined) throw this.#error
  }

  async #pack({ raw, dense = false }: AddedRecord): Promise<Packed | undefined> {
    if (dense || typeof raw === 'function' || raw.length < PACK_FROM_BYTES) return undefined
    if (this.#untried > 0) {
      this.#untried--
      return undefined
    }
    const packed = await this.#compression.pack(raw)
    if (packed !== undefined && packed.bytes.length < raw.length - (raw.length >>> 3)) {
      this.#untriedNext = UNTRIED_MIN
      return packed
    }
    packed?.release()
    this.#untried = this.#untriedNext
    this.#untriedNext = Math.min(UNTRIED_MAX, this.#untriedNext * 2)
    return undefined
  }

  #frame({ key, kind, raw, framed }: AddedRecord, packed: Packed | undefined): void {
    const whole = typeof raw === 'function' ? raw() : raw
    const isPacked = packed !== undefined
    const sealer = kind === RecordKind.manifest ? undefined : this.#sealer
    const clear = packed?.bytes ?? whole
    const body = sealer?.seal(sealName(key, kind, isPacked, whole.length), clear) ?? clear
    const into = this.#take(HEAD_BYTES + body.length)
    const { bytes, crc } = frameRecord(key, kind, whole.length, body, isPacked, into, sealer !== undefined)
    packed?.release()
    this.#batch.push({ key, value: bytes })
    this.#batchBytes += bytes.length
    framed(crc, bytes.length)
  }

  async #write(sync: boolean): Promise<void> {
    const batch = this.#batch
    if (this.#uncheckedBytes >= ROOM_EVERY_BYTES) {
      await this.#store.checkRoom()
      this.#uncheckedBytes = 0
    }
    this.#uncheckedBytes += this.#batchBytes
    this.#batch = []
    this.#batchBytes = 0
    await this.#store.write(batch, { sync })
    this.#arenaUsed = 0
  }

  /** Allocates memory for one encoded record. The memory is valid until the record's batch has been written. */
  #take(bytes: number): Uint8Array {
    const from = this.#arenaUsed
    if (from + bytes > ARENA_BYTES) return new Uint8Array(Buffer.allocUnsafeSlow(bytes).buffer)
    this.#arenaUsed = from + bytes
    return this.#arena.subarray(from, from + bytes)
  }
}

function weightOf({ raw, dense = false }: AddedRecord): number {
  if (typeof raw === 'function') return 0
  return dense ? raw.length : Math.max(raw.length, RECORD_BYTES_MIN)
}
