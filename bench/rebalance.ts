/**
 * `npm run bench -- rebalance` measures what clients see while a cluster grows from three nodes to five and shrinks
 * back to three under a steady load, and how much data moves. The nodes are real processes that run from dist. The load
 * driver is a separate process, so that the driver and the benchmark do not disturb each other.
 *
 * The run has these phases:
 * - *before*: three nodes run, and no data moves.
 * - *start*: two more processes start and join. This phase is reported separately, because on one machine it measures
 *   the startup of two programs, not the migration.
 * - *grow*: data moves to the new nodes.
 * - *five*: five nodes run, and no data moves.
 * - *shrink*: both new nodes are decommissioned.
 * - *after*: three nodes run again.
 *
 * With `--case join` and `--case bulk`, a single node joins, first without load and then under load. Every exceeded
 * limit is reported, and makes the exit code 1 (bench/rebalance/report.ts).
 */

import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { ProcessCluster } from '../test/harness/cluster/process-cluster.ts'
import { DirectNetwork } from '../test/harness/network/direct-network.ts'
import { RemoteProcess } from '../test/harness/remote-process.ts'
import { runCommand } from './command.ts'
import { requireFreePorts } from './peers/servers/process.ts'
import type { DriverMethods } from './rebalance/messages.ts'
import { CLIENT, type MoveLimits, MovingCluster } from './rebalance/moving-cluster.ts'
import { parseOptions, type RebalanceBenchOptions, USAGE } from './rebalance/options.ts'
import { type MoveFigures, type RebalanceReport, render, reportOf } from './rebalance/report.ts'

const DRIVER_PROCESS = fileURLToPath(new URL('./rebalance/driver-process.ts', import.meta.url))
const NODES = 3
const MORE_NODES = 2
const UPDATE_SHARE = 0.05
const SATURATION_SECONDS = 5
const WARMUP_SECONDS = 3
const MEMORY_PER_ENTRY_BYTES = 300
const MEMORY_BASE_BYTES = 512 * 2 ** 20

const NO_LIMITS: MoveLimits = { secondsMax: Number.POSITIVE_INFINITY, megabytesPerSecondMin: 0 }
const CYCLE_LIMITS: MoveLimits = { ...NO_LIMITS, secondsMax: 60 }
const LIMITS: Readonly<Record<'join' | 'bulk', { readonly idle: MoveLimits; readonly loaded: MoveLimits }>> =
  {
    join: { idle: { ...NO_LIMITS, secondsMax: 12 }, loaded: { ...NO_LIMITS, secondsMax: 20 } },
    bulk: {
      idle: { ...NO_LIMITS, megabytesPerSecondMin: 80 },
      loaded: { ...NO_LIMITS, megabytesPerSecondMin: 30 },
    },
  }

/** Runs the benchmark and returns the exit code: 0 on success, 1 if a limit is exceeded, or 2 for invalid arguments. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: parseOptions, run: measure })
}

async function measure(options: RebalanceBenchOptions): Promise<number> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-rebalance-'))
  try {
    const report = await measureIn(folder, options)
    for (const line of render(report)) console.log(line)
    if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(report, undefined, 2)}\n`)
    return report.broken.length === 0 ? 0 : 1
  } finally {
    if (options.logFolder !== undefined) cpSync(folder, options.logFolder, { recursive: true })
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }
}

async function measureIn(folder: string, options: RebalanceBenchOptions): Promise<RebalanceReport> {
  const { entries, valueBytes, build, partitions } = options
  await requireFreePorts(Array.from({ length: NODES + MORE_NODES }, (_, at) => options.firstPort + at))
  await using network = new DirectNetwork(options.firstPort)
  const memoryBytes = MEMORY_BASE_BYTES + 1.2 * entries * (MEMORY_PER_ENTRY_BYTES + valueBytes)
  await using cluster = await ProcessCluster.start({
    ...{ nodes: NODES, spares: MORE_NODES, network, build, folder, partitions },
    smallDisk: false,
    falseClock: false,
    memoryLimit: `${Math.ceil(memoryBytes / 2 ** 20)}mb`,
  })
  await using driver = new RemoteProcess<DriverMethods>(network, CLIENT, DRIVER_PROCESS)
  await driver.call('connect', {
    addresses: cluster.addresses,
    build,
    entries,
    valueBytes,
    updateShare: UPDATE_SHARE,
    timeoutMs: 1000 * options.timeoutSeconds,
  })
  say(`stored ${entries} entries in ${(await driver.call('fill', null)).seconds.toFixed(1)} s`)
  let maxPerSecond: number | undefined
  if (options.perSecond === undefined) {
    const { concurrency } = options
    const { callsPerSecond } = await driver.call('saturate', { seconds: SATURATION_SECONDS, concurrency })
    maxPerSecond = callsPerSecond
    say(`at most ${Math.round(callsPerSecond)} calls per second`)
  }
  const perSecond = options.perSecond ?? Math.max(1, Math.round(options.load * (maxPerSecond ?? 0)))
  await using bench = await MovingCluster.open(cluster, folder, options)
  const run: Run = {
    cluster,
    bench,
    restMs: options.seconds * 1000,
    phase: async (name) => {
      say(name)
      await driver.call('phase', { name })
    },
    load: async () => {
      await driver.call('open', { perSecond, phase: 'warm-up' })
      await sleep(WARMUP_SECONDS * 1000)
    },
  }
  const moves = options.case === 'cycle' ? await cycle(run) : await joinFourth(run, LIMITS[options.case])
  const samples = await driver.call('stop', null)
  const names = { before: 'before', during: ['grow', 'shrink'] }
  return reportOf({ entries, valueBytes, maxPerSecond, perSecond }, samples, moves, names)
}

interface Run {
  readonly cluster: ProcessCluster
  readonly bench: MovingCluster
  readonly restMs: number
  readonly phase: (name: string) => Promise<void>
  /** Starts the steady client load, and waits for the end of its warm-up. */
  readonly load: () => Promise<void>
}

/** Runs the scenario in which two nodes join and leave again under load. */
async function cycle({ cluster, bench, restMs, phase, load }: Run): Promise<MoveFigures[]> {
  const { spares } = cluster
  await load()
  await phase('before')
  await sleep(restMs)
  await phase('start')
  await bench.join(spares)
  await phase('grow')
  const idealGrown = bench.idealForJoin(MORE_NODES, NODES + MORE_NODES)
  const grown = await bench.moved('grow', idealGrown, CYCLE_LIMITS, () => phase('five'))
  await sleep(restMs)
  const ideal = bench.idealForLeave(spares)
  await phase('shrink')
  await bench.leave(spares)
  const shrunk = await bench.moved('shrink', ideal, CYCLE_LIMITS, () => phase('after'))
  await sleep(restMs)
  return [grown, shrunk]
}

/** Runs the scenario in which a fourth node joins and leaves without load, and then another node joins under load. */
async function joinFourth(
  { cluster, bench, restMs, phase, load }: Run,
  limits: { readonly idle: MoveLimits; readonly loaded: MoveLimits },
): Promise<MoveFigures[]> {
  const [first, second] = cluster.spares.map((node) => [node])
  if (first === undefined || second === undefined) throw new Error('two spare nodes are needed')
  say('grow, idle')
  await bench.join(first)
  const idle = await bench.moved('grow, idle', bench.idealForJoin(1, NODES + 1), limits.idle)
  const ideal = bench.idealForLeave(first)
  say('shrink, idle')
  await bench.leave(first)
  const left = await bench.moved('shrink, idle', ideal, NO_LIMITS)
  await Promise.all(first.map((node) => node.stop()))
  await load()
  await phase('before')
  await sleep(restMs)
  await phase('start')
  await bench.join(second)
  await phase('grow')
  const loaded = await bench.moved('grow', bench.idealForJoin(1, NODES + 1), limits.loaded, () =>
    phase('after'),
  )
  await sleep(restMs)
  return [idle, left, loaded]
}

function say(line: string): void {
  console.error(line)
}
