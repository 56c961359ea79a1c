/**
 * Port to the storage of a cluster's backups: named objects in a folder or a bucket (names: kernel/object-name.ts).
 *
 * An object is stored completely or not at all, whatever happens during the write. So a backup becomes valid with its
 * manifest, which is written last. Objects are never changed, only replaced and removed.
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

export interface BackupRange extends BackupCallOptions {
  /** First byte to read. Default 0. */
  readonly from?: number
  /** End of the range (exclusive). Default: the object's end. */
  readonly to?: number
}

export interface BackupStore {
  /** For operators: the folder, or the bucket with its prefix. Contains no secrets. */
  readonly where: string
  /**
   * @param content read as fast as the store accepts it; if it throws, nothing is stored. Yielded bytes must not change
   * any more
   * @returns bytes stored
   * @throws CacheError UNAVAILABLE if the store cannot be reached, PERMISSION_DENIED, CONFIGURATION if it does not
   * exist, OVERLOADED if it is full
   */
  put(name: string, content: AsyncIterable<Uint8Array>, options?: BackupCallOptions): Promise<number>
  /**
   * The object's bytes, or a range of them, in pieces of any size; fewer if the object is shorter.
   * @throws CacheError INVALID_ARGUMENT if there is no such object; as `put`
   */
  get(name: string, options?: BackupRange): AsyncIterable<Uint8Array>
  /** Objects whose names start with `prefix`, in any order. */
  list(prefix: string, options?: BackupCallOptions): AsyncIterable<StoredObject>
  /** Removes objects. Missing ones are ignored. */
  delete(names: readonly string[], options?: BackupCallOptions): Promise<void>
  close(): Promise<void>
}

/** Reads a small object completely. @throws CacheError INVALID_ARGUMENT if it is larger than `maxBytes`; as `get` */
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
