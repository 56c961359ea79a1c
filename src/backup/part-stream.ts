/**
 * Turns the records of a snapshot writer (src/snapshot) into the byte stream of one backup data file, and remembers the
 * offsets of each partition in that file.
 *
 * ```
 * object := (keyBytes:u16 recordBytes:u32 key record)*
 * ```
 *
 * If the writer abandons a partition, the bytes already written stay in the file, but nothing refers to them. `write`
 * waits while more than QUEUED_BYTES are unread.
 */

import { CacheError } from '../kernel/errors.ts'
import type { DurableChange } from '../kernel/storage/durable-store.ts'
import type { Opener } from '../security/sealer.ts'
import { partitionKey, recordKey } from '../snapshot/layout.ts'
import { decodeSummary, type PartitionSummary } from '../snapshot/manifest.ts'
import type { SnapshotStore } from '../snapshot/snapshot-store.ts'
import { openRecord, unsealed } from '../snapshot/stored-record.ts'
import type { PartPartition } from './backup-manifest.ts'
import type { ChunkPool } from './chunk-pool.ts'

export const FRAME_HEAD_BYTES = 6
const QUEUED_BYTES = 256 * 1024

export class PartStream implements SnapshotStore {
  /** Completely written partitions. */
  readonly partitions: PartPartition[] = []
  readonly #id: string
  readonly #chunks: ChunkPool
  readonly #opener: Opener | undefined
  readonly #queue: Uint8Array[] = []
  #queuedBytes = 0
  #bytes = 0
  /** Offsets of the current partition's records, by key. */
  readonly #offsets = new Map<string, number>()
  #ended = false
  #error: unknown
  #wakeReader: (() => void) | undefined
  #wakeWriter: (() => void) | undefined

  /**
   * @param id the id of the snapshot that is being written
   * @param opener decrypts the snapshot's records, if they are encrypted
   */
  constructor(id: string, chunks: ChunkPool, opener?: Opener) {
    this.#chunks = chunks
    this.#opener = opener
    this.#id = id
  }

  async write(changes: readonly DurableChange[]): Promise<void> {
    if (this.#error !== undefined) throw this.#error
    if (changes.length > 0) {
      // Copy the records into a chunk, because the snapshot writer reuses its buffers.
      const chunk = this.#frame(changes)
      this.#queue.push(chunk)
      this.#queuedBytes += chunk.length
      this.#wakeReader?.()
    }
    while (this.#queuedBytes > QUEUED_BYTES && this.#error === undefined)
      await new Promise<void>((resolve) => {
        this.#wakeWriter = resolve
      })
    if (this.#error !== undefined) throw this.#error
  }

  /**
   * Yields the written bytes in order, until `end` is called.
   * @throws the error that was passed to `fail`
   */
  async *content(): AsyncGenerator<Uint8Array> {
    for (;;) {
      if (this.#error !== undefined) throw this.#error
      const chunk = this.#queue.shift()
      if (chunk !== undefined) {
        this.#queuedBytes -= chunk.length
        this.#wakeWriter?.()
        yield chunk
      } else if (this.#ended) {
        return
      } else {
        await new Promise<void>((resolve) => {
          this.#wakeReader = resolve
        })
      }
    }
  }

  /** Signals that nothing more will be written. */
  end(): void {
    this.#ended = true
    this.#wakeReader?.()
  }

  /** Ends both the writer and the reader with this error. */
  fail(error: unknown): void {
    this.#error ??= error
    this.#wakeReader?.()
    this.#wakeWriter?.()
  }

  /** Forgets the current partition's offsets. The snapshot writer calls this method when it abandons the partition. */
  async clear(): Promise<void> {
    this.#offsets.clear()
  }

  async checkRoom(): Promise<void> {}

  async compact(): Promise<void> {}

  async close(): Promise<void> {}

  get(): Promise<Uint8Array | undefined> {
    return Promise.reject(writeOnly())
  }

  firstKey(): Promise<string | undefined> {
    return Promise.reject(writeOnly())
  }

  read(): AsyncIterable<readonly [string, Uint8Array]> {
    throw writeOnly()
  }

  #frame(changes: readonly DurableChange[]): Uint8Array {
    let bytes = 0
    for (const { key, value } of changes) bytes += FRAME_HEAD_BYTES + key.length + (value?.length ?? 0)
    const chunk = this.#chunks.take(bytes)
    let at = 0
    for (const { key, value } of changes) {
      if (value === undefined) throw writeOnly()
      this.#offsets.set(key, this.#bytes + at)
      chunk.writeUInt16LE(key.length, at)
      chunk.writeUInt32LE(value.length, at + 2)
      chunk.write(key, at + FRAME_HEAD_BYTES, 'latin1')
      chunk.set(value, at + FRAME_HEAD_BYTES + key.length)
      at += FRAME_HEAD_BYTES + key.length + value.length
      if (key.endsWith('/~') && key !== `${this.#id}/~`) this.#completePartition(key, value, this.#bytes + at)
    }
    this.#bytes += bytes
    return chunk
  }

  /** Records a partition as complete, once its summary has been written. */
  #completePartition(key: string, value: Uint8Array, end: number): void {
    const whole = decodeSummary(unsealed(key, openRecord(key, value), this.#opener).body)
    const summary = this.#opener === undefined ? whole : withoutTagsAndHashes(whole)
    const { partition, termsFrom } = summary
    const at = this.#offsets.get(partitionKey(this.#id, partition)) as number
    const terms = this.#offsets.get(recordKey(this.#id, partition, termsFrom)) ?? at
    const begin = this.#offsets.get(recordKey(this.#id, partition, 0)) ?? at
    this.partitions.push({ summary, offsets: [begin, terms, at, end] })
    this.#offsets.clear()
  }
}

/**
 * Returns a partition's summary without its tags and hashes, for the unencrypted metadata file. Tags and hashes would
 * reveal information about encrypted entries, so only the encrypted data file keeps them.
 */
function withoutTagsAndHashes({ invalidations: _, ...rest }: PartitionSummary): PartitionSummary {
  return { ...rest, digest: [], described: [] }
}

function writeOnly(): CacheError {
  return new CacheError('INTERNAL', 'a part of a backup can only be written sequentially')
}
