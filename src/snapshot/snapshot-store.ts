/**
 * Port to the storage of snapshots: an ordered set of keys and values, far larger than memory. Unlike
 * kernel/durable-store.ts it can read ranges in order, piece by piece, and remove them.
 *
 * A range contains the keys from `from` up to `to` (exclusive), in the order of their UTF-16 code units (keys are
 * ASCII).
 */

import type { DurableChange } from '../kernel/durable-store.ts'

export interface SnapshotStore {
  /** Undefined if there is none. The caller may keep the result. */
  get(key: string): Promise<Uint8Array | undefined>
  /** The first key of a range. */
  firstKey(from: string, to: string): Promise<string | undefined>
  /** A range in order. At most about 1 MiB is read ahead. The caller may keep the results. */
  read(from: string, to: string): AsyncIterable<readonly [string, Uint8Array]>
  /**
   * Writes all changes or none. With `sync` it settles once this and *everything written before* is on the medium.
   * Without it, a crash may lose the batch, but never while a later one survives. The values may be reused once it has
   * settled.
   * @throws CacheError STORAGE_FAILED if the disk is full or broken. The state of the batch is undefined then
   */
  write(changes: readonly DurableChange[], options: { readonly sync: boolean }): Promise<void>
  /**
   * Checks that there is room to write more. The last free space is reserved for other data of the node and for
   * removing snapshots.
   * @throws CacheError STORAGE_FAILED if the disk is nearly full or does not answer
   */
  checkRoom(): Promise<void>
  /** Removes a range in several steps: a crash may leave some of it. */
  clear(from: string, to: string): Promise<void>
  /** Returns the space of removed keys in a range to the disk. May take long. */
  compact(from: string, to: string): Promise<void>
  close(): Promise<void>
}
