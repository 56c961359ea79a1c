/** The command line of `npm run bench -- restart`. */

import { resolve } from 'node:path'
import type { CommandLine } from '../../test/harness/command-line.ts'

export interface RestartBenchOptions {
  /** Whether to measure only the startup times, and skip the comparison of restarts with and without snapshots. */
  readonly quick: boolean
  /** How often the startup times are measured. The value 0 skips that measurement. */
  readonly rounds: number
  /** The number of entries that are stored for measuring the startup times. */
  readonly startEntries: number
  readonly entries: number
  readonly valueBytes: number
  /** One in this many entries is stored again while the node is down. */
  readonly changedEvery: number
  /** The bytes per second that the other two nodes together may send to the restarting node. */
  readonly linkBytesPerSecond: number
  readonly readsPerSecond: number
  readonly partitions: number
  readonly end: 'kill' | 'stop'
  /** The length of each phase in which all nodes run undisturbed. */
  readonly restSeconds: number
  readonly snapshotSeconds: number
  readonly timeoutSeconds: number
  readonly firstPort: number
  readonly build: string
  readonly json: string | undefined
  readonly logFolder: string | undefined
}

const root = resolve(import.meta.dirname, '../..')

export const USAGE: string = `npm run bench -- restart [options]

  --quick            only the starts: a new cluster, a whole one, one node
  --rounds N         times that starts are measured (3)
  --start-entries N  entries of 200 bytes stored for that (100000)

and for the comparison of a restart with its snapshots and one with a full copy:

  --entries N        entries stored (1000000)
  --value-bytes N    bytes of each value (1000)
  --changed-every N  one in so many is stored anew while the node is away (100)
  --link-mb N        megabytes a second that the others together may send to it (25)
  --reads N          reads per second meanwhile (1000)
  --partitions N     of the cluster (1024)
  --end kill|stop    how the node ends (kill)
  --rest N           seconds of each phase in which nothing happens (2)
  --interval N       seconds between two snapshots of a node (30)
  --timeout N        seconds that each restart may take (300)
  --port-base N      first of the loopback ports used (9800)
  --build DIR        the checkout whose dist is run (this one)
  --logs DIR         keep what the nodes wrote there
  --json FILE        also write the results there
`

/** @throws UsageError if an argument is invalid */
export function parseOptions(given: CommandLine): RestartBenchOptions {
  return {
    quick: given.has('quick'),
    rounds: given.whole('rounds', 3, 0, 100),
    startEntries: given.whole('start-entries', 100_000, 1000, 10_000_000),
    entries: given.whole('entries', 1_000_000, 100, 20_000_000),
    valueBytes: given.whole('value-bytes', 1000, 1, 60_000),
    changedEvery: given.whole('changed-every', 100, 1, 1_000_000),
    linkBytesPerSecond: 1e6 * given.number('link-mb', 25, 0.1, 10_000),
    readsPerSecond: given.whole('reads', 1000, 1, 1_000_000),
    partitions: given.whole('partitions', 1024, 8, 16_384),
    end: given.oneOf('end', ['kill', 'stop']) ?? 'kill',
    restSeconds: given.number('rest', 2, 0.1, 600),
    snapshotSeconds: given.whole('interval', 30, 1, 3_600),
    timeoutSeconds: given.whole('timeout', 300, 5, 36_000),
    firstPort: given.whole('port-base', 9800, 1024, 65_000),
    build: given.path('build') ?? root,
    json: given.text('json'),
    logFolder: given.text('logs'),
  }
}
