/**
 * Finds the keys of unnamed removals from another site. Such a removal has only a digest of its key, in the field
 * `expiresAtMs`, because its sender may not see the entry (X14). The index cannot look up a digest, since each cluster
 * hashes keys with its own secret. So the partition is scanned, once for all changes that arrive together.
 */

import type { Engine, EntryIndex } from '../../../engine/engine.ts'
import { ByteWriter } from '../../../kernel/bytes.ts'
import { digestOf, hasValue, isUnnamed, type SiteChange } from '../../../wire/site-changes.ts'

/** A partition with more entries is not scanned, because that would stall the node. */
const ENTRIES_MAX = 65_536
const HASHES = 2 ** 32

/**
 * Maps each digest to its key, or to `many` if several keys match or the partition is too large to scan. Digests that
 * match no key are left out.
 */
export type UnnamedKeys = ReadonlyMap<number, Uint8Array | 'many'>

export function unnamedKeys(
  engine: Engine,
  partition: number,
  regionId: number,
  changes: readonly SiteChange[],
): UnnamedKeys {
  const wanted = new Set(changes.filter(isUnnamed).map(({ expiresAtMs }) => expiresAtMs))
  const hasEntries = engine.regionEntries(partition, regionId) > 0
  if (hasEntries && engine.entries(partition) > ENTRIES_MAX)
    return new Map([...wanted].map((digest) => [digest, 'many']))
  const found = new Map<number, Uint8Array | 'many'>()
  const consider = (key: Uint8Array): void => {
    const digest = digestOf(key)
    if (!wanted.has(digest)) return
    const known = found.get(digest) ?? key
    found.set(digest, known !== 'many' && Buffer.compare(known, key) === 0 ? new Uint8Array(key) : 'many')
  }
  // A key may not be stored yet, because an earlier one of these changes creates it.
  for (const { kind, name } of changes) if (hasValue(kind)) consider(name)
  const key = new ByteWriter(256)
  for (let hash = 0; hasEntries && hash < HASHES; ) {
    const page: EntryIndex[] = []
    hash = engine.collectFrom(partition, hash, page)
    for (const entry of page) {
      if (engine.regionId(entry) !== regionId) continue
      key.clear()
      engine.copyKey(entry, key)
      consider(key.bytes.subarray(0, key.length))
    }
  }
  return found
}
