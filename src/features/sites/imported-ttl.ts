/** Finds the time to live of a value from another site. The change names only its time and its expiry (X7). */

import { type Engine, type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { type EntryTimes, keptTtlField, ttlField } from '../../replication/log/own-ttl.ts'
import { stateOf } from '../../replication/primary/key-writes.ts'
import type { ChangeKind } from '../../wire/site-changes.ts'

/** How far two conversions of one expiry between the clocks of the sites may differ. */
const SAME_EXPIRY_MS = 100

/** Returns the `ttlMs` field of a value with these times, which replaces `entry`. */
export function importedTtlField(
  engine: Engine,
  kind: ChangeKind,
  times: EntryTimes,
  entry: EntryIndex,
  regionTtlMs: number,
): number {
  // A write that has kept the expiry, such as an increment or an update, has also kept the time to live.
  if (entry !== NO_ENTRY && Math.abs(engine.expiresAtMs(entry) - times.expiresAtMs) <= SAME_EXPIRY_MS)
    return keptTtlField(engine, times, stateOf(engine, entry), regionTtlMs)
  // The time of a copy is not that of its write, so its times imply only what is left.
  return kind === 'copy' ? ttlField(engine, times, regionTtlMs) : 0
}
