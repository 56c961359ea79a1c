/**
 * REWRITE stores the same value in another form, such as under another encryption key. To applications the entry stays
 * what it was: as old, as fresh or stale, with its tags and roles, and with the version of its value.
 */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { SetFields } from '../log/effects.ts'

/** @param entry fresh or stale */
export function rewrittenFields(engine: Engine, entry: EntryIndex, codec: number): SetFields {
  const tags = new ByteWriter(64)
  engine.copyTags(entry, tags)
  const expiresAtMs = engine.expiresAtMs(entry)
  // An invalidation hides older versions only. The new one has to be stale by its expiry (R52).
  const endMs = engine.tags.invalidatedEndMs(engine.partition(entry), entry) ?? expiresAtMs
  return {
    codec,
    createdAtMs: engine.createdAtMs(entry),
    stamp: engine.stamp(entry),
    expiresAtMs: expiresAtMs === 0 ? endMs : Math.min(endMs, expiresAtMs),
    graceMs: engine.graceMs(entry),
    valueEpoch: engine.keepsValueVersions ? engine.valueEpoch(entry) : 0,
    valueSequence: engine.valueSequence(entry),
    tagCount: engine.tagCount(entry),
    tags: tags.bytes,
    tagsStart: 0,
    tagsEnd: tags.length,
  }
}
