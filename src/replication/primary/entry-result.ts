/** Encodes an entry with its metadata, for the response to GET_ENTRY or to a write whose condition has failed. */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import type { ByteWriter } from '../../kernel/bytes.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { ROLES_VERSION, VALUES_VERSION } from '../../wire/operations.ts'
import { OLDER_VALUE } from '../../wire/results.ts'

/**
 * Writes all of an entry except its value: the version, the times (by this node's wall clock), the tags and the codec.
 * @param clientVersion the protocol version of the reader. Older clients get no value versions and no role tags
 * @param isStale reports the entry as stale, whatever its times say
 */
export function writeEntryHead(
  engine: Engine,
  entry: EntryIndex,
  w: ByteWriter,
  clientVersion: number,
  isStale = false,
): void {
  w.varint(engine.versionEpoch(entry))
  w.varint(engine.versionSequence(entry))
  w.float64(engine.toWallClockMs(entry, engine.createdAtMs(entry)))
  w.float64(engine.toWallClockMs(entry, engine.expiresAtMs(entry)))
  w.float64(engine.toWallClockMs(entry, isStale ? engine.createdAtMs(entry) : staleAtMs(engine, entry)))
  const sendsValueVersion = clientVersion >= VALUES_VERSION && engine.hasOlderValue(entry)
  const sendsRoleTags = clientVersion >= ROLES_VERSION
  const omittedTagCount = sendsRoleTags ? 0 : engine.roleCount(entry)
  w.varint(engine.tagCount(entry) - omittedTagCount + (sendsValueVersion ? OLDER_VALUE : 0))
  if (sendsRoleTags) engine.copyTags(entry, w)
  else engine.copyTagsWithoutRoles(entry, w)
  if (sendsValueVersion) {
    w.varint(engine.valueEpoch(entry))
    w.varint(engine.valueSequence(entry))
  }
  w.uint8(engine.codec(entry))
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
export function writeCurrentEntry(
  engine: Engine,
  entry: EntryIndex | undefined,
  w: ByteWriter,
  clientVersion: number,
): void {
  if (entry === undefined) {
    w.uint8(0)
    return
  }
  const includesValue = engine.valueBytes(entry) <= INLINE_VALUE_BYTES_MAX
  w.uint8(includesValue ? 1 : 2)
  writeEntryHead(engine, entry, w, clientVersion)
  if (includesValue) writeEntryValue(engine, entry, w)
}
