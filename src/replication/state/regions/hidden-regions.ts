/**
 * Some internal state must be replicated like cache entries: locks, pending write-behind records, and the cursors that
 * say how far the changes of other sites were imported. It is therefore stored in hidden regions, one of each kind for
 * every user region. Ordinary operations cannot reach their entries, which are never evicted.
 *
 * Locks are not restored from snapshots, because they may have changed hands since the snapshot was written.
 */

import { type Engine, type EntryIndex, NO_ENTRY } from '../../../engine/engine.ts'

/**
 * Holds a marker entry per partition. After a partition has lost all replicas, it grants no locks for a while (R89),
 * and the marker records that this wait is over.
 */
export const LOCK_MARKERS_REGION: number = 2 ** 30
const FIRST_LOCK_REGION = LOCK_MARKERS_REGION + 1
const FIRST_CURSOR_REGION = LOCK_MARKERS_REGION + 2 ** 28
const FIRST_PENDING_REGION = LOCK_MARKERS_REGION + 2 ** 29

/** The hidden region with the locks of a region. It requires the cluster feature `locks`. */
export function lockRegionOf(regionId: number): number {
  return FIRST_LOCK_REGION + regionId
}

/** The hidden region with the pending records of a region. It requires the cluster feature `stores`. */
export function pendingRegionOf(regionId: number): number {
  return FIRST_PENDING_REGION + regionId
}

/** The hidden region with the cursors of a region's other sites. It requires the cluster feature `sites`. */
export function cursorRegionOf(regionId: number): number {
  return FIRST_CURSOR_REGION + regionId
}

export function isCursorRegion(regionId: number): boolean {
  return regionId >= FIRST_CURSOR_REGION && regionId < FIRST_PENDING_REGION
}

/** The id of the user region to which a hidden region belongs. */
export function userRegionOf(hiddenRegionId: number): number {
  if (isCursorRegion(hiddenRegionId)) return hiddenRegionId - FIRST_CURSOR_REGION
  return hiddenRegionId - (isLockRegion(hiddenRegionId) ? FIRST_LOCK_REGION : FIRST_PENDING_REGION)
}

export function isHiddenRegion(regionId: number): boolean {
  return regionId >= LOCK_MARKERS_REGION
}

export function isLockRegion(regionId: number): boolean {
  return regionId >= FIRST_LOCK_REGION && regionId < FIRST_CURSOR_REGION
}

interface KeyOfRegion {
  readonly regionId: number
  readonly keyStart: number
  readonly keyEnd: number
}

/** Finds the pending record of a key, or returns NO_ENTRY. The key's bytes are in `body`. */
export function findPendingRecord(
  engine: Engine,
  partition: number,
  key: KeyOfRegion,
  body: Uint8Array,
): EntryIndex {
  const regionId = pendingRegionOf(key.regionId)
  if (!engine.hasRegion(regionId)) return NO_ENTRY
  const hash = engine.hashKey(regionId, body, key.keyStart, key.keyEnd)
  return engine.find(partition, regionId, hash, body, key.keyStart, key.keyEnd)
}
