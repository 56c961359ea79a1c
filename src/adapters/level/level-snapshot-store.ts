/**
 * Stores snapshots in a LevelDB database of their own, so that their large writes do not delay the synced writes of
 * topology consensus.
 *
 * - LevelDB syncs only the current log file. To make the data in earlier log files durable, the store compacts an empty
 *   range, which flushes LevelDB's memory to tables.
 * - After a failed change, the database is reopened before the next change (kernel/storage/reopenable.ts). Earlier data is
 *   kept, and checksums show whether a snapshot is complete. Running reads resume at their last key.
 * - Every operation has a deadline. Compaction has a long deadline, because its duration depends on the amount of data.
 *   A range is cleared in batches.
 * - Part of the disk is kept free, because the data directory may be on the same disk, and LevelDB needs space even to
 *   delete data.
 */

import { access, constants, statfs } from 'node:fs/promises'
import { Level } from 'level'
import { CacheError } from '../../kernel/errors.ts'
import type { DurableChange } from '../../kernel/storage/durable-store.ts'
import { Reopenable } from '../../kernel/storage/reopenable.ts'
import type { SnapshotStore } from '../../snapshot/snapshot-store.ts'
import { makeFolder } from '../files/synced-folder.ts'
import { noteAllocated } from '../system/allocated-bytes.ts'
import { systemScheduler } from '../system/scheduler.ts'
import { codesOf, diskError, openError } from './level-errors.ts'

export interface LevelSnapshotStoreOptions {
  /** Time limit for opening, and for one write or read, in milliseconds. Default 30,000. */
  readonly timeoutMs?: number
  /** Disk space to leave free, in bytes. Default 256 MiB. */
  readonly reservedBytes?: number
}

const TIMEOUT_MS = 30_000
/** Time limit for compaction. */
const COMPACTION_TIMEOUT_MS = 600_000
const MIB = 1024 * 1024
const RESERVED_BYTES = 256 * MIB
/**
 * On a small disk, the store leaves less space free than configured: only RESERVED_SHARE of the disk, plus MEMORY_BYTES
 * for flushing LevelDB's write buffers. The sum is capped at RESERVED_SHARE_MAX of the disk.
 */
const RESERVED_SHARE = 0.1
const MEMORY_BYTES = 32 * MIB
const RESERVED_SHARE_MAX = 0.4
const READ_AHEAD_BYTES = 256 * 1024
/**
 * The maximum number of entries per LevelDB read. With entries of the usual size, a read reaches READ_AHEAD_BYTES
 * before this limit.
 */
const ENTRIES_PER_READ = 64
/** The number of keys that `clear` deletes per batch. */
const KEYS_PER_PART = 256
/**
 * The size of LevelDB's write buffer. The size is small because LevelDB holds two such buffers, and malloc retains that
 * memory for each thread that has filled a buffer.
 */
const WRITE_BUFFER_BYTES = 2 * MIB
/** The size of LevelDB's block cache. Records are read once and in order, so a larger cache would not help. */
const CACHE_BYTES = 1024 * 1024
/**
 * LevelDB's block size. LevelDB reads whole blocks, so blocks are kept smaller than a partition's summary record.
 * Reading a summary then does not also load the large records of the next partition.
 */
const BLOCK_BYTES = 1024
const FILE_BYTES = 32 * 1024 * 1024
const IF_DAMAGED = 'move it away; its snapshots are lost, and the node copies its data from the other nodes'
/**
 * A key that sorts after all stored keys. Compacting the empty range at this key makes LevelDB flush its write buffer
 * to table files.
 */
const AFTER_ALL_KEYS = '\u{7f}'

export class LevelSnapshotStore implements SnapshotStore {
  readonly #folder: string
  readonly #reservedBytes: number
  readonly #database: Reopenable<Database>

  private constructor(folder: string, timeoutMs: number, reservedBytes: number) {
    this.#folder = folder
    this.#reservedBytes = reservedBytes
    this.#database = new Reopenable({
      scheduler: systemScheduler,
      timeoutMs,
      place: `the snapshot directory ${folder}`,
      code: 'STORAGE_FAILED',
      open: () => openDatabase(folder),
      failure: (doing, error) => {
        const isDamaged = codesOf(error).includes('LEVEL_CORRUPTION')
        return diskError(isDamaged ? 'DATA_LOSS' : 'STORAGE_FAILED', error, doing, IF_DAMAGED)
      },
    })
  }

  /**
   * Opens the store in `folder`, which is created if necessary.
   * @throws CacheError CONFIGURATION if the folder is used by another process, is not writable, or has damaged content
   */
  static async open(
    folder: string,
    { timeoutMs = TIMEOUT_MS, reservedBytes = RESERVED_BYTES }: LevelSnapshotStoreOptions = {},
  ): Promise<LevelSnapshotStore> {
    const store = new LevelSnapshotStore(folder, timeoutMs, reservedBytes)
    try {
      await store.#database.open()
    } catch (error) {
      // Close the store even though opening failed. After a timeout, the database may still open later, and its lock
      // would block the next attempt.
      store.close().catch(() => {})
      throw openError(error, {
        what: 'snapshot directory',
        folder,
        option: 'dataDir',
        ifDamaged: IF_DAMAGED,
      })
    }
    return store
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return this.#database.read('reading', async (db) => {
      const value = await db.get(key, { fillCache: false })
      return value === undefined ? undefined : ownBytes(value)
    })
  }

  firstKey(from: string, to: string): Promise<string | undefined> {
    return this.#database.read('reading', async (db) => {
      const [key] = await db.keys({ gte: from, lt: to, limit: 1 }).all()
      return key
    })
  }

  async *read(from: string, to: string): AsyncGenerator<readonly [string, Uint8Array]> {
    let last: string | undefined
    let reading: { readonly db: Database; readonly iterator: Entries } | undefined
    const next = async (db: Database): Promise<readonly (readonly [string, Uint8Array])[]> => {
      // If the database was reopened in the meantime, continue after the last key.
      if (reading?.db !== db) {
        const start = last === undefined ? { gte: from } : { gt: last }
        reading = { db, iterator: entriesOf(db, { ...start, lt: to }) }
      }
      return reading.iterator.nextv(ENTRIES_PER_READ)
    }
    try {
      for (;;) {
        const entries = await this.#database.read('reading', next)
        if (entries.length === 0) return
        for (const [key, value] of entries) {
          last = key
          yield [key, ownBytes(value)]
        }
      }
    } finally {
      await reading?.iterator.close().catch(() => {})
    }
  }

  write(changes: readonly DurableChange[], { sync }: { readonly sync: boolean }): Promise<void> {
    return this.#database.change('writing', async (db) => {
      if (sync) await db.compactRange(AFTER_ALL_KEYS, AFTER_ALL_KEYS)
      const batch = changes.map(({ key, value }) =>
        value === undefined ? { type: 'del' as const, key } : { type: 'put' as const, key, value },
      )
      for (const { value } of changes) noteAllocated(value?.length ?? 0)
      await db.batch(batch, { sync })
    })
  }

  async checkRoom(): Promise<void> {
    const { bavail, blocks, bsize } = await this.#database.within('reading the free space of', () =>
      statfs(this.#folder),
    )
    const total = blocks * bsize
    const reserved = Math.min(
      this.#reservedBytes,
      RESERVED_SHARE * total + MEMORY_BYTES,
      RESERVED_SHARE_MAX * total,
    )
    const free = bavail * bsize
    if (free >= reserved) return
    const [left, least] = [free, reserved].map((bytes) => (bytes / MIB).toFixed(0))
    throw new CacheError(
      'STORAGE_FAILED',
      `the disk of the snapshot directory ${this.#folder} has only ${left} MiB left, and snapshots must leave ${least} MiB free: free some space`,
    )
  }

  async clear(from: string, to: string): Promise<void> {
    // Delete in small batches, so that each batch meets its deadline. Listing the keys to delete is slow, because
    // LevelDB also reads their values.
    const clearPart = (start: string) => async (db: Database) => {
      const keys = await db.keys({ gte: start, lt: to, limit: KEYS_PER_PART, fillCache: false }).all()
      await db.batch(keys.map((key) => ({ type: 'del' as const, key })))
      return keys.at(-1)
    }
    for (let at: string | undefined = from; at !== undefined;)
      at = await this.#database.change('clearing', clearPart(at))
  }

  compact(from: string, to: string): Promise<void> {
    return this.#database.read('compacting', (db) => db.compactRange(from, to), COMPACTION_TIMEOUT_MS)
  }

  close(): Promise<void> {
    return this.#database.close()
  }
}

type Database = Level<string, Uint8Array>

type Entries = ReturnType<typeof entriesOf>

async function openDatabase(folder: string): Promise<Database> {
  await makeFolder(folder)
  await access(folder, constants.W_OK)
  const db = new Level<string, Uint8Array>(folder, {
    keyEncoding: 'utf8',
    valueEncoding: 'view',
    // Disable LevelDB's compression, because snapshot records are already compressed.
    compression: false,
    writeBufferSize: WRITE_BUFFER_BYTES,
    cacheSize: CACHE_BYTES,
    blockSize: BLOCK_BYTES,
    maxFileSize: FILE_BYTES,
  })
  try {
    await db.open()
  } catch (error) {
    // Releases a half-opened database, so that a later attempt does not find it locked.
    await db.close().catch(() => {})
    throw error
  }
  return db
}

/**
 * Creates an iterator over a key range. The iterator returns a batch once the batch exceeds READ_AHEAD_BYTES, which
 * bounds the read-ahead.
 */
function entriesOf(
  db: Database,
  range: { readonly gte?: string; readonly gt?: string; readonly lt: string },
) {
  return db.iterator({ ...range, fillCache: false, highWaterMarkBytes: READ_AHEAD_BYTES })
}

function ownBytes(value: Uint8Array): Uint8Array {
  noteAllocated(value.length)
  return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
}
