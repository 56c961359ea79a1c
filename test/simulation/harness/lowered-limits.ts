/** Lowers some node limits, so that the small data set of a run exercises the code paths for large data sets. */

import type { NodeOptions } from '../../../src/control/node-options.ts'

export function loweredLimits(seed: number): Partial<NodeOptions> {
  return {
    // In two of three runs, even a partition with few entries is cleared over several event-loop turns.
    clearedPerTurn: seed % 3 === 0 ? undefined : 1,
    // Depending on the seed, the bigger values of a run count as medium values, travel on the bulk streams, or are a
    // mix of both.
    mediumBytesMax: [undefined, 0, 100_000, undefined][seed % 4],
  }
}
