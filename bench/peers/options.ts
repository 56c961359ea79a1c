/** The command line of `npm run bench -- peers`. Lists are given as `--x a,b` or as `--x a --x b`. */

import { type CommandLine, UsageError, wholeNumberOf } from '../../test/harness/command-line.ts'
import {
  DURABILITIES,
  type Durability,
  PEER_NAMES,
  type PeerName,
  WORKLOAD_NAMES,
  type WorkloadName,
} from './peer.ts'
import { PORTS_USED } from './registry.ts'
import { isBatch } from './workload.ts'
import { YCSB_ROWS } from './ycsb.ts'

export const SPECIAL_WORKLOADS = ['large', 'soak'] as const
export type SpecialWorkload = (typeof SPECIAL_WORKLOADS)[number]

export interface PeersOptions {
  /** The systems to measure. ringcache comes first, unless `--without-ringcache` is given. */
  readonly peers: readonly PeerName[]
  /** The folder of another checkout whose build is measured, too. */
  readonly build: string | undefined
  readonly workloads: readonly WorkloadName[]
  readonly special: readonly SpecialWorkload[]
  /**
   * Returns the concurrency levels to measure for a workload. Levels given with `--concurrency` apply to every
   * workload.
   */
  readonly concurrencyOf: (workload: WorkloadName) => readonly number[]
  /** Whether to run only the YCSB comparisons that ycsb.ts defines (`--ycsb`). */
  readonly isYcsb: boolean
  readonly seconds: number
  /** The warm-up time before each measurement. */
  readonly warmupSeconds: number
  /** Warm-up of newly started servers, before anything is measured. */
  readonly serverWarmupSeconds: number
  readonly soakSeconds: number
  readonly passes: number
  readonly keys: number
  readonly portBase: number
  readonly json: string | undefined
  readonly profileFolder: string | undefined
  /** The number of copies that ringcache keeps of each entry. Varying this number shows the cost of replication. */
  readonly copies: number
  readonly durability: Durability
  readonly install: boolean
}

const OTHERS = PEER_NAMES.filter((name) => name !== 'ringcache' && name !== 'ringcache-build')
/** The compared systems that are not variants of ringcache. */
const THIRD_PARTY_PEERS = OTHERS.filter((name) => !name.startsWith('ringcache'))
const SINGLE_CONCURRENCY = [1, 32, 256, 1024] as const
const BATCH_CONCURRENCY = [1, 8] as const

export const USAGE: string = `npm run bench -- peers [options]

  --workload LIST      of ${[...WORKLOAD_NAMES, ...SPECIAL_WORKLOADS].join(', ')} (all)
  --concurrency LIST   calls under way at once (${SINGLE_CONCURRENCY.join(',')}; for mget100 and mset100 ${BATCH_CONCURRENCY.join(',')})
  --against LIST       peers to compare with, of ${OTHERS.join(', ')} (all but ringcache-…)
  --build DIR          compare with another build of ringcache, in that checkout; with others only if --against names them
  --without-ringcache  measure only the others
  --seconds N          measured time of each cell and pass (3)
  --server-warmup N    seconds of calls that servers get once they are loaded (10; 1 if --quick)
  --soak-seconds N     length of the soak (60)
  --passes N           how often each cell is measured, each time in new client processes (2)
  --keys N             records stored (100000)
  --json FILE          also write the results there
  --profile DIR        write CPU profiles of the measured client processes and of ringcache's nodes there
  --copies N           copies ringcache keeps of each entry, 1 to 3 (3)
  --durability D       what its writes wait for: quorum, one, all (quorum)
  --port-base N        first of the ${PORTS_USED} loopback ports used (7700)
  --no-install         don't install missing client libraries
  --ycsb               A, B and C with few and many calls, each against its ioredis peer, in four minutes
  --quick              a short look: workload B, mget100, concurrency 32 and 1, half a second, one pass
`

export function parseOptions(given: CommandLine): PeersOptions {
  const quick = given.has('quick')
  const isYcsb = given.has('ycsb')
  if (isYcsb && (given.has('workload') || given.has('against')))
    throw new UsageError('--ycsb chooses workloads and peers itself: leave out --workload and --against')
  const chosen = isYcsb
    ? YCSB_ROWS.map(({ workload }) => workload)
    : given.someOf('workload', [...WORKLOAD_NAMES, ...SPECIAL_WORKLOADS])
  const workloads =
    chosen ?? (quick ? (['B', 'mget100'] as const) : [...WORKLOAD_NAMES, ...SPECIAL_WORKLOADS])
  const against = isYcsb
    ? [...new Set(YCSB_ROWS.map(({ peer }) => peer))]
    : (given.someOf('against', OTHERS) ?? (given.has('build') ? [] : THIRD_PARTY_PEERS))
  const build = given.path('build')
  const concurrency = given.list('concurrency')?.map((text) => wholeNumberOf(text, 'concurrency', 1, 65_536))
  const seconds = given.number('seconds', quick ? 0.5 : 3, 0.05, 3_600)
  return {
    peers: [
      ...(given.has('without-ringcache') ? [] : (['ringcache'] as const)),
      ...(build === undefined ? [] : (['ringcache-build'] as const)),
      ...against,
    ],
    build,
    workloads: WORKLOAD_NAMES.filter((name) => workloads.includes(name)),
    special: SPECIAL_WORKLOADS.filter((name) => workloads.includes(name)),
    concurrencyOf: (workload) => {
      if (concurrency !== undefined) return concurrency
      const row = isYcsb ? YCSB_ROWS.find((each) => each.workload === workload) : undefined
      if (row !== undefined) return row.concurrency
      if (quick) return isBatch(workload) ? [1] : [32]
      return isBatch(workload) ? BATCH_CONCURRENCY : SINGLE_CONCURRENCY
    },
    isYcsb,
    seconds,
    warmupSeconds: Math.min(1.5, seconds),
    serverWarmupSeconds: given.number('server-warmup', quick ? 1 : isYcsb ? 8 : 10, 0, 3_600),
    soakSeconds: given.whole('soak-seconds', 60, 4, 86_400),
    passes: given.whole('passes', quick || isYcsb ? 1 : 2, 1, 100),
    keys: given.whole('keys', quick ? 10_000 : 100_000, 1_000, 10_000_000),
    portBase: given.whole('port-base', 7700, 1_024, 65_535 - PORTS_USED),
    json: given.text('json'),
    profileFolder: given.path('profile'),
    copies: given.whole('copies', 3, 1, 3),
    durability: given.oneOf('durability', DURABILITIES) ?? 'quorum',
    install: !given.has('no-install'),
  }
}
