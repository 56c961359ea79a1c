/**
 * Measures the cost of a small tag invalidation and of a small cascading invalidation, as multiples of the cost of a
 * `set`. Invalidations and sets alternate in short time slices, so that noise affects both equally.
 */

import type { Cache } from '../../src/client/cache.ts'
import { nowMs } from '../../test/harness/monotonic.ts'

export interface Cost {
  readonly what: string
  readonly atOnce: number
  readonly perSecond: number
  readonly sets: number
}

export const COST_ENTRIES = 100_000
const TURNS = 8
const TURN_MS = 400

export async function measureCosts(cache: Cache): Promise<Cost[]> {
  // Each tag is shared by two entries. Each key prefix is shared by three entries, which a cascading invalidation
  // removes together.
  const entry = (at: number): readonly [string, number, { tags: string }] => [
    `page:${Math.floor(at / 3)}:${at}`,
    at,
    { tags: `product:${at >> 1}` },
  ]
  const fill = (): Promise<unknown> => cache.mset(Array.from({ length: COST_ENTRIES }, (_, at) => entry(at)))
  const invalidation = (at: number): Promise<void> => cache.invalidateTags(`product:${at}`)
  const costs: Cost[] = []
  for (const [what, atOnce, call] of [
    ['invalidateTags', 1, invalidation],
    ['invalidateTags', 32, invalidation],
    ['cascade', 1, (at: number): Promise<void> => cache.invalidate('cascade', `page:${at}`)],
  ] as const) {
    let [sets, calls] = [0, 0]
    // The first iteration is a warm-up, and is not counted.
    for (let turn = 0; turn <= TURNS; turn++) {
      await fill()
      const rates = [await rate(atOnce, (at) => cache.set(`other:${at % 1000}`, 1)), await rate(atOnce, call)]
      if (turn === 0) continue
      sets += rates[0] as number
      calls += rates[1] as number
    }
    costs.push({ what, atOnce, perSecond: calls / TURNS, sets: sets / calls })
  }
  return costs
}

/** Runs `atOnce` concurrent callers for `TURN_MS`, and returns the calls per second. */
async function rate(atOnce: number, call: (at: number) => Promise<unknown>): Promise<number> {
  const startMs = nowMs()
  let count = 0
  const work = async (): Promise<void> => {
    while (nowMs() - startMs < TURN_MS) await call(count++)
  }
  await Promise.all(Array.from({ length: atOnce }, work))
  return (1000 * count) / (nowMs() - startMs)
}
