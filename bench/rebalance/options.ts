/** The command line of `npm run bench -- rebalance`. */

import { resolve } from 'node:path'
import type { CommandLine } from '../../test/harness/command-line.ts'

/**
 * The scenario to measure. In `cycle`, the cluster grows from 3 nodes to 5 and shrinks back to 3. In `join` and `bulk`,
 * a fourth node joins, first without load and then under load.
 */
export type RebalanceCase = 'cycle' | 'join' | 'bulk'

export interface RebalanceBenchOptions {
  readonly case: RebalanceCase
  readonly entries: number
  readonly valueBytes: number
  /** The client load during the rebalance, as a fraction of the cluster's measured maximum throughput. */
  readonly load: number
  /** A fixed number of calls per second, which overrides `load`. */
  readonly perSecond: number | undefined
  /** The length of each phase in which no data moves. */
  readonly seconds: number
  readonly concurrency: number
  readonly partitions: number
  readonly timeoutSeconds: number
  readonly moveTimeoutSeconds: number
  readonly firstPort: number
  readonly build: string
  readonly json: string | undefined
  readonly logFolder: string | undefined
}

const root = resolve(import.meta.dirname, '../..')

export const USAGE: string = `npm run bench -- rebalance [options]

  --case NAME        cycle: two nodes join, and leave again, under load (the default)
                     join: a fourth node starts, first without load, then with it
                     bulk: the same with 1 GB for the new node
  --entries N        entries stored (1000000; join: 100000; bulk: 330000)
  --value-bytes N    bytes of each value (100; join: 200; bulk: 4096)
  --load SHARE       of the measured maximum, asked for while data moves (0.2)
  --rate N           calls per second instead, and no maximum is measured
  --seconds N        length of each phase in which nothing moves: before, between and after (10)
  --concurrency N    calls under way at once for the maximum (256)
  --partitions N     of the cluster (1024)
  --timeout N        seconds that a call may take (2, the client's default)
  --move-timeout N   seconds that each of the two moves may take (600)
  --port-base N      first of the five loopback ports used (7950)
  --build DIR        the checkout whose dist is run (this one)
  --logs DIR         keep what the nodes wrote there
  --json FILE        also write the results there
`

const SIZES: Readonly<Record<RebalanceCase, { readonly entries: number; readonly valueBytes: number }>> = {
  cycle: { entries: 1_000_000, valueBytes: 100 },
  join: { entries: 100_000, valueBytes: 200 },
  bulk: { entries: 330_000, valueBytes: 4096 },
}

/** @throws UsageError if an argument is invalid */
export function parseOptions(given: CommandLine): RebalanceBenchOptions {
  const name = given.oneOf('case', Object.keys(SIZES) as RebalanceCase[]) ?? 'cycle'
  return {
    case: name,
    entries: given.whole('entries', SIZES[name].entries, 1_000, 20_000_000),
    valueBytes: given.whole('value-bytes', SIZES[name].valueBytes, 1, 60_000),
    load: given.number('load', 0.2, 0.01, 1),
    perSecond: given.has('rate') ? given.whole('rate', 0, 1, 1_000_000) : undefined,
    seconds: given.number('seconds', 10, 0.2, 3_600),
    concurrency: given.whole('concurrency', 256, 1, 65_536),
    partitions: given.whole('partitions', 1_024, 8, 16_384),
    timeoutSeconds: given.whole('timeout', 2, 1, 30),
    moveTimeoutSeconds: given.whole('move-timeout', 600, 5, 36_000),
    firstPort: given.whole('port-base', 7_950, 1_024, 65_000),
    build: given.path('build') ?? root,
    json: given.text('json'),
    logFolder: given.text('logs'),
  }
}
