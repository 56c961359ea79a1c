/**
 * The interface to the storage of a cluster's backups, which holds named objects in a folder or a bucket.
 * kernel/storage/object-name.ts defines the valid names.
 *
 * An object is stored completely or not at all, whatever happens during the write. A backup therefore becomes valid
 * when its manifest is written, which happens last. Objects are never modified in place, only replaced or removed.
 */

import { invalidArgument } from '../kernel/errors.ts'

export interface StoredObject {
  readonly name: string
  readonly bytes: number
  /** Time of the write, in milliseconds of the store's own clock. */
  readonly modifiedMs: number
}

export interface BackupCallOptions {
  /** Ends the call with ABORTED. A partly written object is not stored. */
  readonly signal?: AbortSignal
}

export interface PutOptions extends BackupCallOptions {
  /** Receives each chunk of the content once the store no longer reads it. After an error, some are never reported. */
  readonly onChunkDone?: (chunk: Uint8Array) => void
}

export interface BackupRange extends BackupCallOptions {
  /** First byte to read. Default 0. */
  readonly from?: number
  /** End of the range (exclusive). Default: the object's end. */
  readonly to?: number
}

export interface BackupStore {
  /** The location to show to operators: the folder, or the bucket with its prefix. It contains no secrets. */
  readonly where: string
  /**
   * Stores an object atomically.
   * @param content the data, which is read as fast as the store accepts it. If the iterator throws, nothing is stored.
   * A yielded chunk must not be modified until `onChunkDone` has received it.
   * @returns the number of bytes stored
   * @throws CacheError UNAVAILABLE if the store cannot be reached, PERMISSION_DENIED, CONFIGURATION if the store does
   * not exist, OVERLOADED if it is full
   */
  put(name: string, content: AsyncIterable<Uint8Array>, options?: PutOptions): Promise<number>
  /**
   * Yields the bytes of an object, or of a range in it, in chunks of any size. A range is cut off at the end of the
   * object.
   * @throws CacheError INVALID_ARGUMENT if there is no such object, and the same errors as `put`
   */
  get(name: string, options?: BackupRange): AsyncIterable<Uint8Array>
  /** Yields the objects whose names start with `prefix`, in any order. */
  list(prefix: string, options?: BackupCallOptions): AsyncIterable<StoredObject>
  /** Removes objects, and ignores names that do not exist. */
  delete(names: readonly string[], options?: BackupCallOptions): Promise<void>
  close(): Promise<void>
}

/**
 * Reads a small object completely.
 * @throws CacheError INVALID_ARGUMENT if the object is larger than `maxBytes`, and the same errors as `BackupStore.get`
 */
export async function readWhole(
  store: BackupStore,
  name: string,
  maxBytes: number,
  options?: BackupCallOptions,
): Promise<Uint8Array> {
  const parts: Uint8Array[] = []
  let bytes = 0
  for await (const part of store.get(name, options)) {
    bytes += part.length
    if (bytes > maxBytes) throw invalidArgument(`${name} in ${store.where} has over ${maxBytes} bytes`)
    parts.push(part)
  }
  const whole = new Uint8Array(bytes)
  let at = 0
  for (const part of parts) {
    whole.set(part, at)
    at += part.length
  }
  return whole
}
