/**
 * The interface to the storage of snapshots, an ordered key-value store that can be far larger than memory. Unlike
 * kernel/storage/durable-store.ts, it can stream key ranges in order and remove them.
 *
 * A range contains the keys from `from` up to `to` (exclusive), in the order of their UTF-16 code units (keys are
 * ASCII).
 */

import type { DurableChange } from '../kernel/storage/durable-store.ts'

export interface SnapshotStore {
  /** Returns the value of a key, or undefined if the key does not exist. The caller may keep the returned buffer. */
  get(key: string): Promise<Uint8Array | undefined>
  /** Returns the first key in a range, or undefined if the range is empty. */
  firstKey(from: string, to: string): Promise<string | undefined>
  /**
   * Yields the keys and values of a range in order, reading ahead by at most about 1 MiB. The caller may keep the
   * returned buffers.
   */
  read(from: string, to: string): AsyncIterable<readonly [string, Uint8Array]>
  /**
   * Writes a batch of changes atomically. With `sync`, the promise resolves once this batch and *all earlier batches*
   * are durable. Without `sync`, a crash may lose the batch, but then loses all later batches too. The values' buffers
   * may be reused once the promise has settled.
   * @throws CacheError STORAGE_FAILED if the disk is full or broken. The state of the batch is then undefined.
   */
  write(changes: readonly DurableChange[], options: { readonly sync: boolean }): Promise<void>
  /**
   * Checks that there is room to write more. The last free space is reserved for other data of the node and for
   * removing snapshots.
   * @throws CacheError STORAGE_FAILED if the disk is nearly full or does not answer
   */
  checkRoom(): Promise<void>
  /** Removes a range of keys. The removal is not atomic, so a crash may leave some of the keys. */
  clear(from: string, to: string): Promise<void>
  /** Frees the disk space of the removed keys in a range. This can take a long time. */
  compact(from: string, to: string): Promise<void>
  close(): Promise<void>
}
