/** Gives the new value of an `update` what it takes over from the entry that it replaces. */

import type { Engine } from '../../engine/engine.ts'
import type { EntryIndex } from '../../engine/entry-table.ts'
import type { SetFields } from '../../replication/log/effects.ts'
import { keptTtlField } from '../../replication/log/own-ttl.ts'
import { stateOf } from '../../replication/primary/key-writes.ts'
import { Keeps } from '../../wire/operations.ts'

/** @param fields those that the request alone would give the entry */
export function withKeptFields(
  engine: Engine,
  entry: EntryIndex,
  keeps: number,
  fields: SetFields,
  regionTtlMs: number,
): SetFields {
  const keepsExpiry = (keeps & Keeps.expiry) !== 0
  const graceMs = keeps & Keeps.grace ? engine.graceMs(entry) : fields.graceMs
  // An expiry of 0 means never, and any other includes the grace period.
  const endMs = keepsExpiry ? engine.expiresAtMs(entry) : fields.expiresAtMs
  const includedGraceMs = keepsExpiry ? engine.graceMs(entry) : fields.graceMs
  const kept = {
    ...fields,
    graceMs,
    expiresAtMs: endMs === 0 ? 0 : endMs - includedGraceMs + graceMs,
    // With its creation time, the entry's times imply its time to live, which then needs no record.
    createdAtMs: keepsExpiry && endMs > 0 ? engine.createdAtMs(entry) : fields.createdAtMs,
    stamp: keeps & Keeps.stamp ? engine.stamp(entry) : (fields.stamp ?? 0),
  }
  if (keepsExpiry) kept.ttlMs = keptTtlField(engine, kept, stateOf(engine, entry), regionTtlMs)
  return kept
}
