/**
 * REWRITE stores the same value in another form, such as under another encryption key. Applications must not notice it,
 * so the entry keeps its age, its freshness, its time to live, its tags and roles, and the version of its value.
 */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { SetFields } from '../log/effects.ts'
import { keptTtlField } from '../log/own-ttl.ts'
import { stateOf } from './key-writes.ts'

/** Returns the fields for the rewritten form of an entry, which may be fresh or stale. */
export function rewrittenFields(
  engine: Engine,
  entry: EntryIndex,
  codec: number,
  regionTtlMs: number,
): SetFields {
  const tags = new ByteWriter(64)
  engine.copyTags(entry, tags)
  const expiresAtMs = engine.expiresAtMs(entry)
  // A tag invalidation affects only entries written before it, so a rewrite would make an invalidated entry fresh
  // again. To keep it stale, its expiry is moved to the end of its grace period (R52).
  const graceEndMs = engine.tags.invalidatedEndMs(engine.partition(entry), entry) ?? expiresAtMs
  const fields = {
    codec,
    createdAtMs: engine.createdAtMs(entry),
    stamp: engine.stamp(entry),
    expiresAtMs: expiresAtMs === 0 ? graceEndMs : Math.min(graceEndMs, expiresAtMs),
    graceMs: engine.graceMs(entry),
    valueEpoch: engine.valueEpoch(entry),
    valueSequence: engine.valueSequence(entry),
    tagCount: engine.tagCount(entry),
    tags: tags.bytes,
    tagsStart: 0,
    tagsEnd: tags.length,
  }
  return { ...fields, ttlMs: keptTtlField(engine, fields, stateOf(engine, entry), regionTtlMs) }
}
