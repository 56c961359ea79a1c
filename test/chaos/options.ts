/** The command line of `npm run chaos`. */

import { resolve } from 'node:path'
import type { CommandLine } from '../harness/command-line.ts'
import type { NetworkKind } from '../harness/network/network.ts'
import { FAULT_NAMES, FAULTS, type FaultName } from './faults/catalogue.ts'

export interface ChaosOptions {
  readonly durationMs: number
  readonly seed: number
  readonly nodes: number
  readonly clients: number
  /** The number of concurrent operations on hot keys, per client. */
  readonly workers: number
  readonly thinkMs: number
  readonly hotKeys: number
  /** How many writes each client makes per second in the workload that detects lost writes (client/ledger.ts). */
  readonly ledgerRate: number
  readonly partitions: number
  readonly faults: readonly FaultName[]
  readonly network: NetworkKind
  readonly firstPort: number
  /** The folder of the checkout under test. The run uses the compiled code in that checkout's `dist` folder. */
  readonly build: string
  readonly outFolder: string | undefined
  readonly timeoutMs: number
  readonly stallMs: number
  /** How long the cluster may take to be fully replicated again after a fault. */
  readonly healMs: number
  /** Whether any error that a client sees fails the run. */
  readonly strict: boolean
  /** Quiet time between two faults. */
  readonly quietMs: number
}

const HOT_KEYS_MAX = 20
const root = resolve(import.meta.dirname, '../..')

export const USAGE: string = `npm run chaos -- [options]

  --minutes N          how long faults are injected (5)
  --seed N             of the order and extent of faults and of the operations (1)
  --nodes N            3 to 7 (3)
  --faults LIST        of the faults below (all that are possible here)
  --network KIND       proxy: TCP proxies, needs no rights; namespaces: network namespaces, root on Linux; direct (proxy)
  --clients N          client processes (2)
  --workers N          operations on hot keys under way at one time, per client (4)
  --hot-keys N         keys per minute of history that are checked, at most ${HOT_KEYS_MAX} (20)
  --ledger-rate N      writes, and as many reads, per second and client, at a fixed rate (50)
  --partitions N       (64)
  --timeout MS         of client calls (6000)
  --stall MS           from when on a call counts as stalled (250)
  --heal SECONDS       how long the cluster may take to be whole after a fault (60)
  --strict             any error that a client sees fails the run
  --quiet SECONDS      between two faults (3)
  --build DIR          the checkout whose dist is run (this one)
  --out DIR            where histories, logs and the report go (.ringcache/chaos/<time>)
  --port-base N        first of the loopback ports used (8100)
  --kills N            something else: kills at random moments of snapshots; see --kills 1 --help

faults:
${Object.entries(FAULTS)
  .map(([name, { about }]) => `  ${name.padEnd(12)} ${about}`)
  .join('\n')}

Exit code: 0 all held, 1 something did not, 2 wrong usage.
`

export function parseOptions(given: CommandLine): ChaosOptions {
  return {
    durationMs: given.number('minutes', 5, 0.05, 24 * 60) * 60_000,
    seed: given.whole('seed', 1, 0, 2 ** 32 - 1),
    nodes: given.whole('nodes', 3, 3, 7),
    clients: given.whole('clients', 2, 1, 8),
    workers: given.whole('workers', 4, 1, 64),
    thinkMs: 20,
    hotKeys: given.whole('hot-keys', 20, 1, HOT_KEYS_MAX),
    ledgerRate: given.whole('ledger-rate', 50, 1, 10_000),
    partitions: given.whole('partitions', 64, 1, 4096),
    faults: given.someOf('faults', FAULT_NAMES) ?? FAULT_NAMES,
    network: given.oneOf('network', ['proxy', 'namespaces', 'direct']) ?? 'proxy',
    firstPort: given.whole('port-base', 8100, 1_024, 65_000),
    build: given.path('build') ?? root,
    outFolder: given.path('out'),
    timeoutMs: given.whole('timeout', 6000, 100, 30_000),
    stallMs: given.whole('stall', 250, 10, 10_000),
    strict: given.has('strict'),
    healMs: given.number('heal', 60, 1, 600) * 1000,
    quietMs: given.number('quiet', 3, 0, 600) * 1000,
  }
}
