/**
 * Defines the region sizes for which nodes estimate the hit ratio, and the sizing advice that is derived from the
 * estimates of all nodes.
 */

import type { HitCurveMessage } from './admin.ts'

/** The region sizes at which the hit ratio is estimated, as multiples of the current size. */
export const SIZE_FACTORS: readonly number[] = [0.5, 1, 2, 4]
/** The index of the current size in SIZE_FACTORS. */
export const CURRENT_SIZE_INDEX = 1

export interface AdvisedSize {
  /** The size as a multiple of the region's current size: 0.5, 1, 2 or 4. */
  readonly factor: number
  /** The size in bytes, not counting replicas. It is 0 if only the number of entries is limited. */
  readonly bytes: number
  /** The size as a number of entries, or 0 unless the region is limited by its number of entries. */
  readonly entries: number
  /** The estimated hit ratio at this size, from 0 to 1. */
  readonly hitRatio: number
}

export interface RegionAdvice {
  readonly region: string
  /** The limit that has recently caused evictions: the region's `size` or `maxEntries`, or the memory of the nodes. */
  readonly limit: HitCurveMessage['limit']
  /**
   * The eviction policy that the estimates in `sizes` assume. It is `fifo` for a FIFO region, and `lru` for all other
   * regions.
   */
  readonly assumedPolicy: 'lru' | 'fifo'
  /** The number of recent reads at the primaries, decaying with a half-life of five minutes. */
  readonly reads: number
  /** The hit ratio of the recent reads, from 0 to 1, or null if there were no reads. */
  readonly hitRatio: number | null
  /** The estimated hit ratios at several sizes. The list is empty if there are too few samples. */
  readonly sizes: readonly AdvisedSize[]
  /** A sentence that describes how much the region would gain from more memory. */
  readonly summary: string
  /** Caveats about the accuracy of the estimate. */
  readonly notes: readonly string[]
}
