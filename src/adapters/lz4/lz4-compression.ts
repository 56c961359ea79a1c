/**
 * LZ4 for the records of snapshots and backups in a node's process. It runs on the event loop, where a record takes about
 * half a millisecond, because lz4-napi keeps memory for every thread that calls it (docs/internals/decisions/0018).
 * Its buffers are left to the young generation, because detaching one makes V8 discard all code that uses typed arrays.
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
