/**
 * Finds pending records: write-behind changes that have not reached the backing store yet (wire/pending.ts). The state
 * of a record is its first tag, so the tag index can list the records in each state.
 */

import { type Engine, type EntryIndex, NO_ENTRY } from '../../../engine/engine.ts'
import type { RecordState } from '../../../wire/pending.ts'
import { pendingRegionOf } from './hidden-regions.ts'

export const STATE_TAGS: Readonly<Record<RecordState, Uint8Array>> = {
  pending: Buffer.from('pending'),
  failed: Buffer.from('failed'),
}

interface KeyOfRegion {
  readonly regionId: number
  readonly keyStart: number
  readonly keyEnd: number
}

/** Finds the pending record of a key, or returns NO_ENTRY. The key's bytes are in `body`. */
export function findPendingRecord(
  engine: Engine,
  partition: number,
  key: KeyOfRegion,
  body: Uint8Array,
): EntryIndex {
  const regionId = pendingRegionOf(key.regionId)
  if (!engine.hasRegion(regionId)) return NO_ENTRY
  const hash = engine.hashKey(regionId, body, key.keyStart, key.keyEnd)
  return engine.find(partition, regionId, hash, body, key.keyStart, key.keyEnd)
}

/** Up to `limit` records in this state, in no particular order. This node must be primary of the partition. */
export function pendingRecordsOf(
  engine: Engine,
  partition: number,
  regionId: number,
  state: RecordState,
  limit?: number,
): EntryIndex[] {
  return engine.tags.find(partition, pendingRegionOf(regionId), STATE_TAGS[state], limit)
}
