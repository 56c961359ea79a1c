/** Exponential backoff. */

import { type Random, uniform } from './random.ts'

export interface Backoff {
  readonly firstMs: number
  readonly maxMs: number
}

/**
 * The delay before a retry. It doubles from `firstMs` up to `maxMs`.
 * @param retries how many retries came before
 * @param random picks a delay between half and all of that, so that callers who failed together do not retry together
 */
export function backoffMs({ firstMs, maxMs }: Backoff, retries: number, random?: Random): number {
  const ceilingMs = Math.min(maxMs, firstMs * 2 ** retries)
  return random === undefined ? ceilingMs : ceilingMs * (0.5 + 0.5 * uniform(random))
}
