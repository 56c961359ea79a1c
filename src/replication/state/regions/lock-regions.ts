/**
 * Where locks are stored: as entries of hidden regions, one for each region of the topology. So they are logged, copied
 * and compared like entries, and no operation on entries reaches them. They need the feature `locks`.
 *
 * They are never evicted, and no snapshot brings them back: what it holds is older than the loss that it is used for.
 */

/** The marks of partitions: since when locks may be granted after everything was lost (R89). */
export const MARKS_REGION: number = 2 ** 30

/** The hidden region with the locks of a region. */
export function lockRegionOf(regionId: number): number {
  return MARKS_REGION + 1 + regionId
}

/** The region whose locks are in the hidden one. */
export function regionOfLocks(lockRegionId: number): number {
  return lockRegionId - MARKS_REGION - 1
}

export function isHiddenRegion(regionId: number): boolean {
  return regionId >= MARKS_REGION
}
