/** The command line of `npm run bench -- failover`. */

import { resolve } from 'node:path'
import type { CommandLine } from '../../test/harness/command-line.ts'

export type TargetName = 'ringcache' | 'redis' | 'redis-2s'
export type FaultKind = 'kill' | 'stop' | 'cut' | 'restart'

export interface FailoverOptions {
  readonly targets: readonly TargetName[]
  readonly faults: readonly FaultKind[]
  readonly entries: number
  readonly count: number
  readonly perSecond: number
  readonly timeoutMs: number
  readonly stallMs: number
  /** How long a node hangs or stays disconnected. */
  readonly holdMs: number
  /** How long a killed node stays down. */
  readonly downMs: number
  readonly firstPort: number
  readonly build: string
  readonly partitions: number | undefined
  readonly json: string | undefined
  readonly logFolder: string | undefined
}

const TARGETS: readonly TargetName[] = ['ringcache', 'redis', 'redis-2s']
const KINDS: readonly FaultKind[] = ['kill', 'stop', 'cut', 'restart']
const root = resolve(import.meta.dirname, '../..')

export const USAGE: string = `npm run bench -- failover [options]

  --target LIST    of ${TARGETS.join(', ')}: Redis Cluster 3+3 with its node timeout of 15 s, and with 2 s (ringcache)
  --fault LIST     of ${KINDS.join(', ')}: kill -9 of a primary, SIGSTOP, all its traffic lost (needs root), SIGTERM (kill)
  --entries N      stored besides the keys that are called: 100 bytes, a time to live and two tags each (1000000)
  --partitions N   of the cluster (the number that init writes)
  --count N        faults of each kind (10)
  --rate N         sets, and as many gets, per second (500)
  --timeout MS     of calls of the ringcache client (its default, 2000)
  --stall MS       from when on a call counts as stalled (100)
  --hold MS        how long a node hangs or is cut off (8000; Redis with 15 s: 25000)
  --down MS        how long a killed node stays down at least; at most until another took over (2000)
  --port-base N    first of the loopback ports used (8200)
  --build DIR      the checkout whose dist is run (this one)
  --logs DIR       keep what the nodes wrote there
  --json FILE      also write the results there
`

export function parseOptions(given: CommandLine): FailoverOptions {
  return {
    targets: given.someOf('target', TARGETS) ?? ['ringcache'],
    faults: given.someOf('fault', KINDS) ?? ['kill'],
    entries: given.whole('entries', 1_000_000, 0, 100_000_000),
    partitions: given.has('partitions') ? given.whole('partitions', 0, 3, 16_384) : undefined,
    count: given.whole('count', 10, 1, 1000),
    perSecond: given.whole('rate', 500, 1, 20_000),
    timeoutMs: given.whole('timeout', 2_000, 100, 30_000),
    stallMs: given.whole('stall', 100, 10, 10_000),
    holdMs: given.whole('hold', 8_000, 100, 120_000),
    downMs: given.whole('down', 2_000, 100, 120_000),
    firstPort: given.whole('port-base', 8_200, 1_024, 65_000),
    build: given.path('build') ?? root,
    json: given.text('json'),
    logFolder: given.text('logs'),
  }
}
