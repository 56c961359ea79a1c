/** The command line of `npm run bench -- shop`. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type CommandLine, UsageError } from '../../test/harness/command-line.ts'

const PEER_COPIES = [1, 3] as const
export type PeerCopies = (typeof PEER_COPIES)[number]

export interface ShopBenchOptions {
  /** How long ringcache is measured. */
  readonly durationMs: number
  /** `memory.limit` of each node, and `maxmemory` of Redis. */
  readonly memoryBytes: number
  /** The file with a trace of page views, or undefined to draw views from a Zipf distribution. */
  readonly traceFile: string | undefined
  /** The Redis setups on which BentoCache is measured, each given as the number of copies of the data (1 or 3). */
  readonly peerCopies: readonly PeerCopies[]
  /** Whether to compare the caches in alternating time slices, without injected failures. */
  readonly isComparison: boolean
  readonly build: string | undefined
  readonly partitions: number | undefined
  readonly firstPort: number
  readonly json: string | undefined
}

const TRACE = 'web12.keys.gz'

export const USAGE: string = `npm run bench -- shop [options]

  --minutes N      for which ringcache is measured, with a kill, a restart and a join (20)
  --memory N       memory.limit of each node and maxmemory of Redis, in MiB (1024)
  --traces DIR     folder with ${TRACE}, for the popularity of products (without it: Zipf)
  --peer-copies N  run BentoCache only on a Redis with so many copies, 1 or 3 (both)
  --no-peer        leave out BentoCache with Redis
  --compare        no failures: fill all caches, and let each take turns of 1 s for three quarters of --minutes
  --build DIR      the same, also with another checkout, built
  --partitions N   the same, also with N partitions, besides the number that init writes
  --port-base N    first of the 12 loopback ports used, or of 60 in a comparison (7500)
  --json FILE      also write the results there

Exits with 1 when a customer of the shop on ringcache would have noticed a fault.
`

/** @throws UsageError if an argument is invalid */
export function parseOptions(given: CommandLine): ShopBenchOptions {
  const traces = given.text('traces')
  const traceFile = traces === undefined ? undefined : join(traces, TRACE)
  if (traceFile !== undefined && !existsSync(traceFile))
    throw new UsageError(`--traces ${traces}: give a folder that has ${TRACE}`)
  const chosen = given.text('peer-copies')
  const peerCopies = PEER_COPIES.filter((copies) => chosen === undefined || chosen === `${copies}`)
  if (peerCopies.length === 0) throw new UsageError(`--peer-copies ${chosen}: give 1 or 3`)
  const build = given.path('build')
  return {
    isComparison: given.has('compare') || given.has('partitions') || build !== undefined,
    build,
    partitions: given.has('partitions') ? given.whole('partitions', 0, 1, 16_384) : undefined,
    durationMs: 60_000 * given.number('minutes', 20, 0.5, 240),
    memoryBytes: 2 ** 20 * given.whole('memory', 1024, 256, 16_384),
    traceFile,
    peerCopies: given.has('no-peer') ? [] : peerCopies,
    firstPort: given.whole('port-base', 7500, 1024, 65_000),
    json: given.text('json'),
  }
}
