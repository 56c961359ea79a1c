/**
 * Locks, pending write-behind records and the cursors of other sites are stored as entries of hidden regions. Each
 * region of the topology has one hidden region of each kind. Their entries are logged, copied and compared like any
 * others, but ordinary operations cannot reach them, and they are never evicted.
 *
 * Locks are not restored from snapshots, because they may have changed hands since the snapshot was written.
 */

/**
 * Holds a marker entry per partition. After a partition has lost all replicas, it grants no locks for a while (R89),
 * and the marker records that this wait is over.
 */
export const LOCK_MARKERS_REGION: number = 2 ** 30
const FIRST_OF_LOCKS = LOCK_MARKERS_REGION + 1
const FIRST_OF_CURSORS = LOCK_MARKERS_REGION + 2 ** 28
const FIRST_OF_PENDING = LOCK_MARKERS_REGION + 2 ** 29

/** The hidden region with the locks of a region. It requires the cluster feature `locks`. */
export function lockRegionOf(regionId: number): number {
  return FIRST_OF_LOCKS + regionId
}

/** The hidden region with the pending records of a region. It requires the cluster feature `stores`. */
export function pendingRegionOf(regionId: number): number {
  return FIRST_OF_PENDING + regionId
}

/** The hidden region with the cursors of a region's other sites. It requires the cluster feature `sites`. */
export function cursorRegionOf(regionId: number): number {
  return FIRST_OF_CURSORS + regionId
}

export function isCursorRegion(regionId: number): boolean {
  return regionId >= FIRST_OF_CURSORS && regionId < FIRST_OF_PENDING
}

/** The region whose locks, pending records or cursors are in the hidden one. */
export function ownerOf(hiddenRegionId: number): number {
  if (isCursorRegion(hiddenRegionId)) return hiddenRegionId - FIRST_OF_CURSORS
  return hiddenRegionId - (isLockRegion(hiddenRegionId) ? FIRST_OF_LOCKS : FIRST_OF_PENDING)
}

export function isHiddenRegion(regionId: number): boolean {
  return regionId >= LOCK_MARKERS_REGION
}

export function isLockRegion(regionId: number): boolean {
  return regionId >= FIRST_OF_LOCKS && regionId < FIRST_OF_CURSORS
}
