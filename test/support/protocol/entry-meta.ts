/** Encodes the metadata of an entry for tests that build results without a real node. */

import type { ByteWriter } from '../../../src/kernel/bytes.ts'
import type { EntryMeta } from '../../../src/wire/results.ts'

/**
 * Writes an entry's metadata as `version:(varint, varint) createdAt:f64 expiresAt:f64 staleAt:f64`. The caller appends
 * the tags and the value.
 */
export function writeEntryMeta(w: ByteWriter, meta: EntryMeta): void {
  w.varint(meta.partitionEpoch)
  w.varint(meta.sequence)
  w.float64(meta.createdAtMs)
  w.float64(meta.expiresAtMs)
  w.float64(meta.staleAtMs)
}
