/**
 * If the process that sends changes between sites lacks permission to read an entry, it sends an *unnamed* removal,
 * which has only a digest of the key, in the field `expiresAtMs` (X14). This file finds the keys for such digests.
 *
 * The index cannot look up a digest, since each cluster hashes keys with its own secret. So the partition is scanned,
 * once for all changes that arrive together.
 */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { digestOf, hasValue, isUnnamed, type SiteChange } from '../../wire/site-changes.ts'

/** A partition with more entries is not scanned, because that would stall the node. */
const SCANNED_ENTRIES_MAX = 65_536
const HASH_END = 2 ** 32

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
  const wantedDigests = new Set(changes.filter(isUnnamed).map(({ expiresAtMs }) => expiresAtMs))
  const hasEntries = engine.regionEntries(partition, regionId) > 0
  if (hasEntries && engine.entries(partition) > SCANNED_ENTRIES_MAX)
    return new Map([...wantedDigests].map((digest) => [digest, 'many']))
  const keyByDigest = new Map<number, Uint8Array | 'many'>()
  const recordIfWanted = (key: Uint8Array): void => {
    const digest = digestOf(key)
    if (!wantedDigests.has(digest)) return
    const earlierKey = keyByDigest.get(digest) ?? key
    keyByDigest.set(
      digest,
      earlierKey !== 'many' && Buffer.compare(earlierKey, key) === 0 ? new Uint8Array(key) : 'many',
    )
  }
  // A key may not be stored yet, because an earlier one of these changes creates it.
  for (const { kind, name } of changes) if (hasValue(kind)) recordIfWanted(name)
  const key = new ByteWriter(256)
  for (let hash = 0; hasEntries && hash < HASH_END;) {
    const page: EntryIndex[] = []
    hash = engine.collectFrom(partition, hash, page)
    for (const entry of page) {
      if (engine.regionId(entry) !== regionId) continue
      key.clear()
      engine.copyKey(entry, key)
      recordIfWanted(key.bytes.subarray(0, key.length))
    }
  }
  return keyByDigest
}
