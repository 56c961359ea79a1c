/**
 * Finds pending records: write-behind changes that have not reached the backing store yet (wire/pending.ts). The state
 * of a record is its first tag, so the tag index can list the records in each state.
 */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { pendingRegionOf } from '../../replication/state/regions/hidden-regions.ts'
import type { RecordState } from '../../wire/pending.ts'

export const STATE_TAGS: Readonly<Record<RecordState, Uint8Array>> = {
  pending: Buffer.from('pending'),
  failed: Buffer.from('failed'),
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
