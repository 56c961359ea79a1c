/**
 * Durable storage in a folder, based on LevelDB (https://github.com/google/leveldb), which provides a log with
 * checksums, atomic batches and strict write order.
 *
 * - Confirmed writes are kept, even if earlier or later writes fail: see kernel/storage/checked-store.ts. The store recovers
 *   once the disk works again.
 * - Every operation has a deadline, so that a hanging disk blocks no caller. An operation that misses its deadline is
 *   reported as failed, but may still take effect.
 */

import { CheckedStore } from '../../kernel/storage/checked-store.ts'
import type { DurableChange, DurableStore } from '../../kernel/storage/durable-store.ts'
import { systemScheduler } from '../system/scheduler.ts'
import { LevelDatabase } from './level-database.ts'
import { diskError, openError } from './level-errors.ts'

export interface LevelStoreOptions {
  /** Time limit for opening, and for one write or read, in milliseconds. Default 10,000. */
  readonly timeoutMs?: number
}

const TIMEOUT_MS = 10_000
const IF_DAMAGED = 'move it away, and the node will rejoin its cluster as a new member'

export class LevelStore implements DurableStore {
  readonly #store: CheckedStore

  private constructor(store: CheckedStore) {
    this.#store = store
  }

  /**
   * Opens the store in `folder`, which is created if necessary.
   * @throws CacheError CONFIGURATION if the folder is used by another process, is not writable, or has damaged content
   */
  static async open(folder: string, { timeoutMs = TIMEOUT_MS }: LevelStoreOptions = {}): Promise<LevelStore> {
    const store = new CheckedStore({
      scheduler: systemScheduler,
      timeoutMs,
      place: `the data directory ${folder}`,
      open: () => LevelDatabase.open(folder),
      failure: (doing, error) => diskError('INTERNAL', error, doing),
    })
    try {
      await store.open()
    } catch (error) {
      // Close the store even though opening failed. After a timeout, the database may still open later, and its lock
      // would block the next attempt.
      store.close().catch(() => {})
      throw openError(error, { what: 'data directory', folder, option: 'dataDir', ifDamaged: IF_DAMAGED })
    }
    return new LevelStore(store)
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return this.#store.get(key)
  }

  entries(prefix: string): Promise<readonly (readonly [string, Uint8Array])[]> {
    return this.#store.entries(prefix)
  }

  write(changes: readonly DurableChange[], options: { readonly sync: boolean }): Promise<void> {
    return this.#store.write(changes, options)
  }

  close(): Promise<void> {
    return this.#store.close()
  }
}
