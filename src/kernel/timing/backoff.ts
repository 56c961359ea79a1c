/** Exponential backoff. */

import { type Random, uniform } from '../random.ts'

export interface Backoff {
  readonly firstMs: number
  readonly maxMs: number
}

/**
 * Returns the delay before a retry, which doubles from `firstMs` up to `maxMs`.
 * @param retries the number of earlier retries
 * @param random adds jitter by scaling the delay to between 50 and 100 %, so that callers that failed together do not
 * retry together
 */
export function backoffMs({ firstMs, maxMs }: Backoff, retries: number, random?: Random): number {
  const ceilingMs = Math.min(maxMs, firstMs * 2 ** retries)
  return random === undefined ? ceilingMs : ceilingMs * (0.5 + 0.5 * uniform(random))
}
