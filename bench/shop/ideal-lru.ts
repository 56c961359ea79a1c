/** One LRU cache of pages that sees every view and every price change, and never fails. */

import { LRUCache } from 'lru-cache'

/** A part of the history, which ends before `end`, and how many pages the cache holds in it. */
export interface Era {
  readonly end: number
  readonly pages: number
}

/**
 * @param history the id of a product for a view, the negative id for a price change.
 * @param from where the count begins; what comes before only fills the cache.
 */
export function idealHitRatio(history: readonly number[], from: number, eras: readonly Era[]): number {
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
