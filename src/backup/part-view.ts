/**
 * Presents a part of a backup as a read-only record store (snapshot/snapshot-store.ts), so that the snapshot code can
 * also read and check backups.
 *
 * Partitions are read in the order of their offsets, so the data object is fetched in windows of WINDOW_BYTES. The next
 * window is prefetched while the current window is in use. A partition larger than a window is streamed.
 */

import { CacheError } from '../kernel/errors.ts'
import type { BackupStore } from '../snapshot/backup-store.ts'
import { partitionKey, recordKey } from '../snapshot/layout.ts'
import type { SnapshotStore } from '../snapshot/snapshot-store.ts'
import { damagedObject, type PartPartition, type PartRecord, partDataName } from './backup-manifest.ts'
import { FRAME_HEAD_BYTES } from './part-stream.ts'

const WINDOW_BYTES = 2 * 1024 * 1024
const KEY_BYTES_MAX = 256
/**
 * The size limit for one record. The limit allows for records with large entries, which exceed the usual record size
 * (see stored-record.ts).
 */
const RECORD_BYTES_MAX = 80 * 1024 * 1024

interface Window {
  readonly from: number
  readonly to: number
  readonly buffer: Uint8Array
  readonly bytes: Promise<Uint8Array>
}

export class PartView implements SnapshotStore {
  readonly #store: BackupStore
  readonly #object: string
  readonly #record: PartRecord
  readonly #signal: AbortSignal | undefined
  readonly #byKey = new Map<string, readonly [from: number, to: number]>()
  readonly #byPartition = new Map<number, PartPartition>()
  #window: Window | undefined
  #next: Window | undefined
  /** A read buffer that is no longer in use, and is kept for the next read. */
  #spare: Uint8Array | undefined

  constructor(store: BackupStore, backup: string, record: PartRecord, signal: AbortSignal | undefined) {
    this.#store = store
    this.#object = partDataName(backup, record.name)
    this.#record = record
    this.#signal = signal
    for (const one of record.partitions) {
      const { summary, offsets } = one
      const [begin, terms, at, end] = offsets
      const { partition, termsFrom, records } = summary
      const key = (number: number): string => recordKey(record.name, partition, number)
      this.#byPartition.set(partition, one)
      this.#byKey.set(partitionKey(record.name, partition), [at, end])
      // A partition is stored as its entries followed by their hashes (`terms`). Index each of these two byte ranges by
      // the key of its first record. If `termsFrom` is 0, the partition has no entries.
      this.#byKey.set(key(termsFrom), [terms, at])
      if (termsFrom > 0) this.#byKey.set(key(0), [begin, terms])
      this.#byKey.set(key(records), [at, at])
    }
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const range = this.#byKey.get(key)
    if (range === undefined) return undefined
    for await (const [found, record] of this.#records(...range)) if (found === key) return record
    return undefined
  }

  /**
   * Yields stored records (data blocks), from the record named `from` up to, but excluding, the record named `to`.
   * These names come from `recordKey`, and are not cache keys. A partition is stored in two sections: records that hold
   * cache entries, then records that list the entries' hashes. The range must cover one whole section or both.
   */
  async *read(from: string, to: string): AsyncIterable<readonly [string, Uint8Array]> {
    const begin = this.#byKey.get(from)?.[0]
    const end = this.#byKey.get(to)?.[0]
    if (begin === undefined || end === undefined)
      throw new CacheError('INTERNAL', `${this.#object} can only be read in whole partitions`)
    yield* this.#records(begin, end)
  }

  async *#records(from: number, to: number): AsyncIterable<readonly [string, Uint8Array]> {
    const pieces = this.#pieces(from, to)
    try {
      yield* this.#recordsOf(new Bytes(pieces), from, to)
    } finally {
      // End the generator, to close the file or download of a streamed partition.
      await pieces.return(undefined)
    }
  }

  async *#recordsOf(source: Bytes, from: number, to: number): AsyncIterable<readonly [string, Uint8Array]> {
    for (let at = from; at < to;) {
      const head = await source.take(FRAME_HEAD_BYTES)
      if (head === undefined) throw this.#damaged(`it ends at byte ${at} instead of ${to}`)
      const keyBytes = head.readUInt16LE(0)
      const recordBytes = head.readUInt32LE(2)
      if (
        keyBytes > KEY_BYTES_MAX ||
        recordBytes > RECORD_BYTES_MAX ||
        at + FRAME_HEAD_BYTES + keyBytes + recordBytes > to
      )
        throw this.#damaged(`there is no valid record at byte ${at}`)
      const framed = await source.take(keyBytes + recordBytes)
      if (framed === undefined) throw this.#damaged(`it ends at byte ${at} instead of ${to}`)
      // The key needs no separate check, because the record's checksum also covers the key.
      yield [framed.toString('latin1', 0, keyBytes), framed.subarray(keyBytes)]
      at += FRAME_HEAD_BYTES + keyBytes + recordBytes
    }
  }

  async *#pieces(from: number, to: number): AsyncGenerator<Uint8Array> {
    const partition = this.#record.partitions.find(
      ({ offsets: [begin, , , end] }) => begin <= from && to <= end,
    )
    const [begin, , , end] = partition?.offsets ?? [from, from, to, to]
    if (end - begin > WINDOW_BYTES) {
      yield* this.#store.get(this.#object, { from, to, ...this.#calls })
      return
    }
    const window = this.#windowOf(begin, end)
    const bytes = await window.bytes
    yield bytes.subarray(from - window.from, to - window.from)
  }

  /**
   * Returns a buffered section of the data file that contains the whole partition from byte `begin` to byte `end`, and
   * possibly some following bytes.
   */
  #windowOf(begin: number, end: number): Window {
    const covers = (window: Window | undefined): window is Window =>
      window !== undefined && window.from <= begin && end <= window.to
    const previous = this.#window
    if (!covers(this.#window)) {
      this.#spare = previous?.buffer
      this.#window = covers(this.#next) ? this.#next : this.#fetch(begin)
      this.#next = undefined
    }
    const { to } = this.#window
    if (this.#next === undefined && to < this.#record.bytes) {
      // Prefetch the next byte range of the file, starting at the first partition that the current range does not fully
      // cover.
      const following = this.#record.partitions.find(({ offsets }) => offsets[3] > to)?.offsets
      if (following !== undefined && following[3] - following[0] <= WINDOW_BYTES)
        this.#next = this.#fetch(following[0])
    }
    return this.#window
  }

  #fetch(from: number): Window {
    const to = Math.min(from + WINDOW_BYTES, this.#record.bytes)
    const buffer = this.#spare ?? new Uint8Array(Math.min(WINDOW_BYTES, this.#record.bytes))
    this.#spare = undefined
    const bytes = this.#readRange(from, to, buffer.subarray(0, to - from))
    // Prevent an unhandled rejection. The code that later awaits this window receives the error.
    bytes.catch(() => {})
    return { from, to, buffer, bytes }
  }

  async #readRange(from: number, to: number, bytes: Uint8Array): Promise<Uint8Array> {
    let at = 0
    for await (const piece of this.#store.get(this.#object, { from, to, ...this.#calls })) {
      bytes.set(piece.subarray(0, bytes.length - at), at)
      at += piece.length
    }
    return bytes.subarray(0, Math.min(at, bytes.length))
  }

  get #calls(): { readonly signal?: AbortSignal } {
    return this.#signal === undefined ? {} : { signal: this.#signal }
  }

  #damaged(why: string): CacheError {
    return damagedObject(this.#store, this.#object, why)
  }

  firstKey(): Promise<string | undefined> {
    return Promise.reject(readOnly())
  }

  write(): Promise<void> {
    return Promise.reject(readOnly())
  }

  clear(): Promise<void> {
    return Promise.reject(readOnly())
  }

  async checkRoom(): Promise<void> {}

  async compact(): Promise<void> {}

  async close(): Promise<void> {}
}

/** Reads a given number of bytes at a time from pieces of any size. */
class Bytes {
  readonly #pieces: AsyncIterator<Uint8Array>
  #rest: Uint8Array = new Uint8Array(0)

  constructor(pieces: AsyncIterable<Uint8Array>) {
    this.#pieces = pieces[Symbol.asyncIterator]()
  }

  /**
   * Returns the next `bytes` bytes, or undefined if fewer are left. The result is a copy, because the window buffers
   * are reused.
   */
  async take(bytes: number): Promise<Buffer | undefined> {
    const taken = Buffer.allocUnsafe(bytes)
    for (let filled = 0; filled < bytes;) {
      if (this.#rest.length === 0) {
        const { done, value } = await this.#pieces.next()
        if (done === true) return undefined
        this.#rest = value
      }
      const piece = this.#rest.subarray(0, bytes - filled)
      taken.set(piece, filled)
      filled += piece.length
      this.#rest = this.#rest.subarray(piece.length)
    }
    return taken
  }
}

function readOnly(): CacheError {
  return new CacheError('INTERNAL', 'a part of a backup is read-only')
}
