/**
 * Locks, pending records and the cursors of sites are stored as entries of hidden regions, one of each kind for each region
 * of the topology. So they are logged, copied and compared like entries, no operation on entries reaches them, and they are never evicted.
 *
 * No snapshot brings locks back: what it holds is older than the loss that it is used for.
 */

/** The marks of partitions: since when locks may be granted after everything was lost (R89). */
export const MARKS_REGION: number = 2 ** 30
const FIRST_OF_LOCKS = MARKS_REGION + 1
const FIRST_OF_CURSORS = MARKS_REGION + 2 ** 28
const FIRST_OF_PENDING = MARKS_REGION + 2 ** 29

/** The hidden region with the locks of a region. Feature `locks`. */
export function lockRegionOf(regionId: number): number {
  return FIRST_OF_LOCKS + regionId
}

/** The hidden region with the pending records of a region. Feature `stores`. */
export function pendingRegionOf(regionId: number): number {
  return FIRST_OF_PENDING + regionId
}

/** The hidden region with the cursors of a region's other sites. Feature `sites`. */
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
  return regionId >= MARKS_REGION
}

export function isLockRegion(regionId: number): boolean {
  return regionId >= FIRST_OF_LOCKS && regionId < FIRST_OF_CURSORS
}
