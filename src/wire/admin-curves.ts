/** The sizes at which nodes sample the hit ratio of their regions, and the advice that follows from all nodes. */

import type { HitCurveMessage } from './admin.ts'

/** The sizes of a curve, as multiples of the present one. */
export const SIZE_FACTORS: readonly number[] = [0.5, 1, 2, 4]
/** The position of the present size. */
export const PRESENT = 1

export interface AdvisedSize {
  /** 0.5, 1, 2 or 4 times the present size. */
  readonly factor: number
  /** Of one copy. 0 if only the number of entries is limited. */
  readonly bytes: number
  /** 0 if their number is not what limits the region. */
  readonly entries: number
  /** From 0 to 1. */
  readonly hitRatio: number
}

export interface RegionAdvice {
  readonly region: string
  /** What has made the region evict lately: its own `size` or `maxEntries`, or the memory of the nodes. */
  readonly limit: HitCurveMessage['limit']
  /** The policy that `sizes` assume: `fifo` for such a region, else `lru`. */
  readonly assumedPolicy: 'lru' | 'fifo'
  /** Recent reads at the primaries. A read counts half after five minutes. */
  readonly reads: number
  /** Of these reads, from 0 to 1. Null if there are none. */
  readonly hitRatio: number | null
  /** Empty if there are too few samples. */
  readonly sizes: readonly AdvisedSize[]
  /** One sentence on what more memory would buy. */
  readonly summary: string
  /** What limits the estimate. */
  readonly notes: readonly string[]
}
