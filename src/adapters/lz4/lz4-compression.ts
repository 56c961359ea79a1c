/**
 * LZ4 compression for the records of snapshots and backups in a node's process. Compression runs on the event loop,
 * because lz4-napi retains memory for every thread that calls it (docs/internals/decisions/0018). A record takes about
 * half a millisecond.
 *
 * The buffers are left to young-generation garbage collection, because freeing a buffer by detaching it makes V8
 * discard all optimized code that uses typed arrays.
 */

import { compressSync, uncompressSync } from 'lz4-napi'
import type { Compression } from '../../snapshot/compression.ts'
import { noteAllocated } from '../system/allocated-bytes.ts'

export const lz4Compression: Compression = {
  pack: async (raw) => {
    noteAllocated(raw.length)
    const bytes = compressSync(Buffer.from(raw.buffer, raw.byteOffset, raw.byteLength))
    return bytes.length < raw.length ? { bytes, release: () => {} } : undefined
  },
  unpack: async (packed) => {
    const raw = uncompressSync(packed)
    noteAllocated(raw.length)
    return raw
  },
}
