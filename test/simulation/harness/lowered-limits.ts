/** Lowers some node limits, so that the small data set of a run exercises the code paths for large data sets. */

import type { NodeOptions } from '../../../src/control/node-options.ts'

export function loweredLimits(seed: number): Partial<NodeOptions> {
  return {
    // In two of three runs, even a partition with few entries is cleared over several event-loop turns.
    clearedPerTurn: seed % 3 === 0 ? undefined : 1,
    // Vary the size up to which values are sent on the normal streams. Depending on the seed, all, some or none of the
    // run's bigger values then use the separate bulk streams.
    mediumBytesMax: [undefined, 0, 100_000, undefined][seed % 4],
  }
}
