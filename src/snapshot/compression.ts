/**
 * The interface for processing snapshot records before they are stored. Records are compressed ("packed"), and then
 * encrypted if there are keys.
 *
 * Packed records have the format of lz4-napi: the raw length as four little-endian bytes, then an LZ4 block
 * (https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md).
 */

import { compressSync, uncompressSync } from 'lz4-napi'
import type { StorageKeys } from '../security/storage-keys.ts'

export interface Packed {
  readonly bytes: Uint8Array
  /** Signals that `bytes` is no longer needed, so that its memory can be reused. */
  release(): void
}

export interface Compression {
  /** The encryption keys. Without keys, records are stored unencrypted, and encrypted records cannot be read. */
  readonly keys?: StorageKeys | undefined
  /**
   * Compresses `raw`, which must not change until the promise settles.
   * @returns undefined if compression would not make the data smaller
   */
  pack(raw: Uint8Array): Promise<Packed | undefined>
  /** Decompresses the output of `pack`. @throws if the bytes are not in the packed format */
  unpack(packed: Uint8Array): Promise<Uint8Array>
}

/** A `Compression` that works synchronously on the calling thread. */
export const immediateCompression: Compression = {
  pack: async (raw) => {
    const bytes = compressSync(Buffer.from(raw.buffer, raw.byteOffset, raw.byteLength))
    return bytes.length < raw.length ? { bytes, release: () => {} } : undefined
  },
  unpack: async (packed) => uncompressSync(packed),
}

/** Returns `compression` with encryption keys attached, so that records are also encrypted. */
export function withKeys(compression: Compression, keys: StorageKeys | undefined): Compression {
  return {
    keys,
    pack: (raw) => compression.pack(raw),
    unpack: (packed) => compression.unpack(packed),
  }
}
