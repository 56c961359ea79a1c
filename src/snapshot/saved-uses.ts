/**
 * Writes a partition's times of last use into a snapshot (docs/internals/decisions/0046-times-of-last-use.md). They are
 * hints, and need not match one moment.
 *
 * An incremental snapshot has only the uses since its base. It has all times again once its bases have added more than
 * the partition has entries, so that a start reads at most three times for each entry.
 */

import type { Engine } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import { writeUses } from '../kernel/uses.ts'
import { usesKey } from './layout.ts'
import type { PartitionSummary } from './manifest.ts'
import type { Pace } from './pace.ts'
import type { RecordPipe } from './record-pipe.ts'
import { RecordKind } from './stored-record.ts'

export interface UsesTarget {
  /** The id of the snapshot. */
  readonly id: string
  readonly partition: number
  readonly pipe: RecordPipe
  readonly pace: Pace
  /** The sizes of the partition's records, to which those of the new records are added. */
  readonly sizes: { rawBytes: number; storedBytes: number }
}

type SavedUses = Pick<PartitionSummary, 'useRecords' | 'usesUntilMs' | 'addedUses'>

/** A record is compressed in one step, so it is small. */
const RECORD_BYTES = 48 * 1024

/**
 * @param base the partition's summary in the base snapshot, unless the partition is written in full
 * @returns the fields for the partition's summary
 */
export async function saveUses(
  engine: Engine,
  base: SavedUses | undefined,
  { id, partition, pipe, pace, sizes }: UsesTarget,
): Promise<SavedUses> {
  const usesUntilMs = engine.uses.lastReadMs(partition)
  if (usesUntilMs === 0) return {}
  let addedUses = base?.addedUses ?? 0
  const afterMs = addedUses > engine.entries(partition) ? undefined : base?.usesUntilMs
  const w = new ByteWriter()
  let useRecords = 0
  const emit = (): Promise<void> => {
    const raw = w.toBytes()
    w.clear()
    pace.moved(raw.length)
    const framed = (_: number, storedBytes: number): void => {
      sizes.rawBytes += raw.length
      sizes.storedBytes += storedBytes
    }
    return pipe.add({
      key: usesKey(id, partition, useRecords++),
      kind: RecordKind.uses,
      raw,
      dense: true,
      framed,
    })
  }
  for (const uses of engine.uses.list(partition, afterMs)) {
    if (uses.hashes.length > 0) writeUses(w, uses)
    addedUses += uses.hashes.length
    if (w.length >= RECORD_BYTES) await emit()
    if (pace.over) await pace.turn()
  }
  if (w.length > 0) await emit()
  return { usesUntilMs, ...(useRecords > 0 && { useRecords }), ...(afterMs !== undefined && { addedUses }) }
}
