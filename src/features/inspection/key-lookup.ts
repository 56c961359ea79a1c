/** Looks up the keys in diagnostic reports, such as the slow log. Their region or partition may no longer exist. */

import { type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { roleTag } from '../../kernel/role-tags.ts'
import { May } from '../../security/access.ts'
import { ADMIN_ROLE, type Identity } from '../../security/identity.ts'
import type { DataPlane } from '../../server/data-plane.ts'

/** The entry, expired or not, or NO_ENTRY. */
export function entryOf({ engine, replicator }: DataPlane, regionId: number, key: Uint8Array): EntryIndex {
  const partition = replicator.locate(regionId, key, 0, key.length)
  if (partition < 0 || !engine.hasPartition(partition) || !engine.hasRegion(regionId)) return NO_ENTRY
  return engine.find(partition, regionId, engine.hashKey(regionId, key, 0, key.length), key, 0, key.length)
}

/**
 * Whether the caller may read the key. If any entries are reserved for roles, a key without an entry is hidden too,
 * because its entry may have been reserved.
 */
export function maySee(plane: DataPlane, identity: Identity, regionId: number, key: Uint8Array): boolean {
  if (identity.roles.includes(ADMIN_ROLE)) return true
  if (plane.access.of(identity)?.keys(regionId).allow(May.read, key, 0, key.length) === false) return false
  if (!plane.engine.hasReserved) return true
  const entry = entryOf(plane, regionId, key)
  return entry !== NO_ENTRY && plane.engine.admits(entry, identity.roles.map(roleTag))
}
