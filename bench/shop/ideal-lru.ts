/** Simulates an ideal single LRU cache of pages, which sees every view and every price change and never fails. */

import { LRUCache } from 'lru-cache'

/**
 * A period of the access history during which the cache's capacity is constant. `pages` is that capacity, and `end` is
 * the index of the first access after the period.
 */
export interface CapacityPeriod {
  readonly end: number
  readonly pages: number
}

/**
 * Returns the hit ratio that the ideal LRU cache reaches on `history`.
 * @param history the accesses, with the product id for a view and the negated id for a price change
 * @param from the index at which counting begins; earlier accesses only fill the cache
 */
export function idealHitRatio(
  history: readonly number[],
  from: number,
  eras: readonly CapacityPeriod[],
): number {
  const cache = new LRUCache<number, true>({ max: Math.max(...eras.map(({ pages }) => pages)) + 1 })
  let hits = 0
  let views = 0
  let at = 0
  for (const { end, pages } of eras) {
    for (; at < end; at++) {
      const id = history[at] as number
      if (id < 0) {
        cache.delete(-id)
        continue
      }
      if (at >= from) views++
      if (cache.get(id) === undefined) cache.set(id, true)
      else if (at >= from) hits++
      while (cache.size > pages) cache.pop()
    }
  }
  return hits / views
}
