/** The command line of `npm run bench -- tags`. */

import type { CommandLine } from '../../test/harness/command-line.ts'

export interface TagsBenchOptions {
  /** The number of entries that carry the invalidated tag. */
  readonly entries: number
  readonly valueBytes: number
  /** The number of untagged entries, which the driver reads during the invalidation. */
  readonly others: number
  readonly readsPerSecond: number
  readonly restSeconds: number
  readonly rounds: number
  readonly firstPort: number
  readonly json: string | undefined
}

export const USAGE: string = `npm run bench -- tags [options]

  --entries N      entries under one tag (1000000)
  --value-bytes N  bytes of each value (100)
  --others N       entries without tags (100000)
  --reads N        reads of these per second (2000)
  --rest N         seconds of reads before the invalidation (10)
  --rounds N       invalidations, each with new nodes (5)
  --port-base N    first of the three loopback ports used (7540)
  --json FILE      also write the results there
`

/** @throws UsageError if an argument is invalid */
export function parseOptions(given: CommandLine): TagsBenchOptions {
  return {
    entries: given.whole('entries', 1_000_000, 1000, 10_000_000),
    valueBytes: given.whole('value-bytes', 100, 1, 60_000),
    others: given.whole('others', 100_000, 100, 10_000_000),
    readsPerSecond: given.whole('reads', 2000, 1, 1_000_000),
    restSeconds: given.whole('rest', 10, 1, 600),
    rounds: given.whole('rounds', 5, 1, 100),
    firstPort: given.whole('port-base', 7540, 1024, 65_000),
    json: given.text('json'),
  }
}
