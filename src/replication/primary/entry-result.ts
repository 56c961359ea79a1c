/** Encodes an entry with its metadata, for the response to GET_ENTRY or to a write whose condition has failed. */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import type { ByteWriter } from '../../kernel/bytes.ts'
import { withoutAbsenceMark } from '../../wire/absences.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { OLDER_VALUE } from '../../wire/results.ts'

/**
 * Writes all of an entry except its value: the version, the times (by this node's wall clock), the tags and the codec.
 * @param isStale reports the entry as stale, whatever its times say
 */
export function writeEntryHead(engine: Engine, entry: EntryIndex, w: ByteWriter, isStale = false): void {
  w.varint(engine.versionEpoch(entry))
  w.varint(engine.versionSequence(entry))
  w.float64(engine.toWallClockMs(entry, engine.createdAtMs(entry)))
  w.float64(engine.toWallClockMs(entry, engine.expiresAtMs(entry)))
  w.float64(engine.toWallClockMs(entry, isStale ? engine.createdAtMs(entry) : staleAtMs(engine, entry)))
  const hasOlderValue = engine.hasOlderValue(entry)
  w.varint(engine.tagCount(entry) + (hasOlderValue ? OLDER_VALUE : 0))
  engine.copyTags(entry, w)
  if (hasOlderValue) {
    w.varint(engine.valueEpoch(entry))
    w.varint(engine.valueSequence(entry))
  }
  w.uint8(withoutAbsenceMark(engine.codec(entry)))
}

/**
 * When the entry becomes stale, or 0 if it stays fresh for as long as it exists. For an entry that is already stale,
 * the result may be later than the actual time.
 */
function staleAtMs(engine: Engine, entry: EntryIndex): number {
  const graceMs = engine.graceMs(entry)
  if (graceMs === 0) return 0
  const endMs = engine.tags.invalidatedEndMs(engine.partition(entry), entry) ?? engine.expiresAtMs(entry)
  return endMs > 0 ? Math.max(1, endMs - graceMs) : 0
}

/**
 * Writes the length of the value as a varint, then its bytes. Only for values of at most INLINE_VALUE_BYTES_MAX bytes.
 */
export function writeEntryValue(engine: Engine, entry: EntryIndex, w: ByteWriter): void {
  w.varint(engine.valueBytes(entry))
  engine.copyValue(entry, w)
}

/**
 * Writes the entry that a failed condition returns. The first byte is 0 if there is no entry, 1 if the entry's metadata
 * and value follow, and 2 if only the metadata follows because the value is too large.
 */
export function writeCurrentEntry(engine: Engine, entry: EntryIndex | undefined, w: ByteWriter): void {
  if (entry === undefined) {
    w.uint8(0)
    return
  }
  const includesValue = engine.valueBytes(entry) <= INLINE_VALUE_BYTES_MAX
  w.uint8(includesValue ? 1 : 2)
  writeEntryHead(engine, entry, w)
  if (includesValue) writeEntryValue(engine, entry, w)
}
