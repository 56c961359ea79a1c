/**
 * Finds an entry's own time to live: the duration that it was last given, by a write or by a change of its expiry.
 * `touch` restarts that duration (docs/internals/replication/log.md, "The time to live").
 *
 * The times of most entries *imply* it, as the span from their creation to the end of their freshness. It is *recorded*
 * only where they do not, for example after a `touch` (feature `ownTtls`). So other entries need no memory for it.
 */

import type { Engine } from '../../engine/engine.ts'
import type { SetFields } from './effects.ts'

export type EntryTimes = Pick<SetFields, 'createdAtMs' | 'expiresAtMs' | 'graceMs' | 'ttlMs' | 'valueEpoch'>

/**
 * Returns the entry's own time to live, or 0 if the entry never expires or the duration is unknown. It is unknown if the
 * expiry was changed without a record, as nodes do below the feature's level.
 */
export function ownTtlMs(times: EntryTimes): number {
  return times.ttlMs || (times.valueEpoch ? 0 : impliedTtlMs(times))
}

/** Returns the duration that a restart gives the entry, or 0 for no expiry. */
export function restartedTtlMs(engine: Engine, times: EntryTimes, regionTtlMs: number): number {
  // Without records, the implied duration grows with each restart, so that of the region comes first.
  return (engine.recordsTtls ? ownTtlMs(times) : 0) || regionTtlMs || impliedTtlMs(times)
}

/** Returns the `ttlMs` field that gives an entry with these times the time to live `ttlMs`. */
export function ttlField(engine: Engine, times: EntryTimes, ttlMs: number): number {
  if (!engine.recordsTtls || times.expiresAtMs === 0) return 0
  return !times.valueEpoch && ttlMs === impliedTtlMs(times) ? 0 : ttlMs
}

/** Returns the `ttlMs` field of a write that keeps the expiry, and so the time to live, of the entry that it replaces. */
export function keptTtlField(
  engine: Engine,
  times: EntryTimes,
  before: EntryTimes,
  regionTtlMs: number,
): number {
  return ttlField(engine, times, restartedTtlMs(engine, before, regionTtlMs))
}

function impliedTtlMs({ createdAtMs, expiresAtMs, graceMs }: EntryTimes): number {
  return expiresAtMs === 0 ? 0 : Math.max(1, expiresAtMs - graceMs - createdAtMs)
}
