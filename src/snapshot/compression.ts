/**
 * Port for what is done to records before they are stored: compression, and then encryption if there are keys.
 *
 * Packed records have the format of lz4-napi: the raw length as four little-endian bytes, then an LZ4 block
 * (https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md).
 */

import { compressSync, uncompressSync } from 'lz4-napi'
import type { StorageKeys } from '../security/storage-keys.ts'

export interface Packed {
  readonly bytes: Uint8Array
  /** The bytes are no longer needed: their memory may be reused. */
  release(): void
}

export interface Compression {
  /** Undefined: records are stored in clear, and encrypted ones can't be read. */
  readonly keys?: StorageKeys | undefined
  /** `raw` must not change until the promise settles. @returns undefined if packing would not make it smaller */
  pack(raw: Uint8Array): Promise<Packed | undefined>
  /** @throws if the bytes are not in this format */
  unpack(packed: Uint8Array): Promise<Uint8Array>
}

/** On the calling thread. */
export const immediateCompression: Compression = {
  pack: async (raw) => {
    const bytes = compressSync(Buffer.from(raw.buffer, raw.byteOffset, raw.byteLength))
    return bytes.length < raw.length ? { bytes, release: () => {} } : undefined
  },
  unpack: async (packed) => uncompressSync(packed),
}

/** Also encrypts, with these keys. */
export function withKeys(compression: Compression, keys: StorageKeys | undefined): Compression {
  return {
    keys,
    pack: (raw) => compression.pack(raw),
    unpack: (packed) => compression.unpack(packed),
  }
}
