/**
 * Computes the hit ratio as applications see it, including the clients' in-process (near) caches. Those caches answer
 * the reads of the hottest keys, so the ratio at the nodes alone can be far lower.
 */

export interface ReadCounts {
  /** The hits and misses among the reads that reached a node. */
  readonly hits: number
  readonly misses: number
  /**
   * `nearHits` counts the reads that near caches answered. `nearAbsent` counts the subset answered with "no such key".
   */
  readonly nearHits: number
  readonly nearAbsent: number
}

/** The share of all reads that found an entry, from 0 to 1. Undefined if there were no reads. */
export function applicationHitRatio({ hits, misses, nearHits, nearAbsent }: ReadCounts): number | undefined {
  const reads = hits + misses + nearHits
  return reads > 0 ? (hits + nearHits - nearAbsent) / reads : undefined
}
