/**
 * `npm run bench -- network` measures call latency when there is a network delay between the application and the three
 * nodes. The reference is ioredis on a Redis with two replicas, where each write has its own connection and is followed
 * by `WAIT 1`.
 *
 * Every connection, from the application to a server and between servers, goes through a TCP proxy in this process. The
 * proxy delays each direction by half the round-trip time. Forwarding takes time too, so the benchmark measures that
 * overhead with a PING and subtracts it from the delay. The report shows the round-trip time as measured before and
 * after the workloads.
 *
 * Each figure is the median duration of a workload's calls. The last line is the geometric mean of the ratios to Redis.
 *
 * The proxy has no packet loss and no bandwidth limit. Bytes are acknowledged at once, so TCP windows cost no extra
 * round trips, while HTTP/2 flow-control windows do. The proxy shares the cores with the measured processes, which
 * slows the workloads that move many bytes.
 */

import { writeFileSync } from 'node:fs'
import type { CommandLine } from '../test/harness/command-line.ts'
import { FineTimer } from '../test/harness/network/delay-timer.ts'
import { ProxyNetwork } from '../test/harness/network/proxy-network.ts'
import { mean, median } from '../test/harness/statistics.ts'
import { runCommand } from './command.ts'
import { type OwnSettings, parseShared, type SharedOptions, sharedUsage } from './deployment/options.ts'
import { Subjects } from './deployment/subjects.ts'
import type { Pace, Row } from './deployment/workload.ts'

interface Options extends SharedOptions {
  readonly roundTripMs: number
}

interface Cell {
  readonly row: string
  readonly subject: string
  readonly medianMs: number
  /** `medianMs` divided by the median latency of Redis. */
  readonly ratio: number
}

export interface NetworkReport {
  readonly node: string
  /** The round-trip times measured before the first workload and after the last workload. */
  readonly roundTripsMs: readonly [number, number]
  readonly cells: readonly Cell[]
  /** The latency of each ringcache build relative to Redis, as a geometric mean over all workloads. */
  readonly geometricMeans: Readonly<Record<string, number>>
}

const ALONE: Pace = { kind: 'closed', calls: 1 }
const MANY: Pace = { kind: 'closed', calls: 32 }
const arriving = (calls: number): Pace => ({ kind: 'arriving', calls })
const busy = (calls: number): Pace => ({ kind: 'busy', calls, computeMs: 10 })

const ROWS = {
  'get-1k': rowOf('get 1 kB', 'get', 1, ALONE),
  'get-1k-arriving': rowOf('get 1 kB, 3 arrive per ms', 'get', 1, arriving(3)),
  'get-30k-many': rowOf('get 30 kB, 32 at a time', 'get', 30, MANY),
  'get-100k': rowOf('get 100 kB', 'get', 100, ALONE),
  'get-300k': rowOf('get 300 kB', 'get', 300, ALONE),
  'get-2m': rowOf('get 2 MB', 'get', 2000, ALONE),
  mget: rowOf('mget 100 × 10 kB', 'mget', 10, ALONE),
  'get-1k-busy': rowOf('get 1 kB, 6 in each busy turn of 10 ms', 'get', 1, busy(6)),
  'get-30k-busy': rowOf('get 30 kB, 6 in each busy turn', 'get', 30, busy(6)),
  'get-300k-busy': rowOf('get 300 kB, 1 in each busy turn', 'get', 300, busy(1)),
  'set-1k': rowOf('set 1 kB', 'set', 1, ALONE),
  'set-1k-arriving': rowOf('set 1 kB, 2 arrive per ms', 'set', 1, arriving(2)),
  'set-30k-many': rowOf('set 30 kB, 32 at a time', 'set', 30, MANY),
  'set-300k': rowOf('set 300 kB', 'set', 300, ALONE),
  mset: rowOf('mset 100 × 10 kB', 'mset', 10, ALONE),
  miss: rowOf('getOrSet miss, 10 kB', 'miss', 10, ALONE),
}
const WARMUP_ROWS = [rowOf('warm-up', 'set', 1, MANY), rowOf('warm-up', 'get', 1, MANY)]
/**
 * The proxy's forwarding overhead is subtracted from the simulated delay, but only up to this limit. A larger measured
 * overhead means that the PING waited for a CPU core, not that the proxy is slow.
 */
const FORWARDING_MS_MAX = 0.35

const OWN: OwnSettings = { rows: ROWS, seconds: 1.5, portBase: 8700 }
const USAGE = `npm run bench -- network [options]

  --round-trip MS  between any two processes (2)
${sharedUsage(OWN)}`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: optionsOf, run: compare })
}

async function compare(options: Options): Promise<number> {
  const timer = new FineTimer()
  const networks: ProxyNetwork[] = []
  await using subjects = new Subjects()
  await subjects.start(options, { Redis: { kind: 'redis', primaries: 1, copies: 3 } }, 1, (firstPort) => {
    const network = new ProxyNetwork(firstPort, timer)
    // Apply the delay before any connection is made. After a single undelayed round trip, ringcache would treat the
    // other end as nearby (src/kernel/timing/round-trips.ts).
    void network.delayAll(options.roundTripMs / 2)
    networks.push(network)
    return network
  })
  console.error('warming up')
  for (const row of WARMUP_ROWS) {
    await subjects.prepare(row)
    await subjects.warmUp(options.warmupSeconds)
  }
  const delay = (roundTripMs: number): Promise<unknown> =>
    Promise.all(networks.map((network) => network.delayAll(roundTripMs / 2)))
  const forwardingMs = (await subjects.roundTripMs()) - options.roundTripMs
  await delay(options.roundTripMs - Math.min(forwardingMs, FORWARDING_MS_MAX))

  const beforeMs = await subjects.roundTripMs()
  const builds = subjects.names.slice(0, -1)
  console.log(`Node.js ${process.version}, measured round trip ${beforeMs.toFixed(2)} ms\n`)
  print('median ms, and ratio to Redis', subjects.names, builds)
  const [cpu, startMs] = [process.cpuUsage(), performance.now()]
  const cells: Cell[] = []
  for (const [name, row] of options.rows) {
    await subjects.prepare(row)
    await subjects.measure(options.seconds / 3)
    const tallies = await subjects.measure(options.seconds)
    const redisMs = median(tallies.at(-1)?.times ?? [])
    const own = tallies.map(({ subject, times }): Cell => {
      const medianMs = median(times)
      return { row: name, subject, medianMs, ratio: medianMs / redisMs }
    })
    const ratios = own.slice(0, -1).map(({ ratio }) => shownRatio(ratio))
    print(
      row.title,
      own.map(({ medianMs }) => medianMs.toFixed(2)),
      ratios,
    )
    cells.push(...own)
  }
  const { user, system } = process.cpuUsage(cpu)
  const proxyCores = (user + system) / 1000 / (performance.now() - startMs)

  const geometricMeans = Object.fromEntries(builds.map((build) => [build, geometricMeanOf(cells, build)]))
  print(
    'geometric mean',
    subjects.names.map(() => ''),
    Object.values(geometricMeans).map(shownRatio),
  )
  const afterMs = await subjects.roundTripMs()
  console.log(
    `\nRound trip at the end: ${afterMs.toFixed(2)} ms. The proxy used ${proxyCores.toFixed(2)} cores.`,
  )
  const report: NetworkReport = {
    node: process.version,
    roundTripsMs: [beforeMs, afterMs],
    cells,
    geometricMeans,
  }
  if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(report, undefined, 2)}\n`)
  return 0
}

function geometricMeanOf(cells: readonly Cell[], build: string): number {
  return Math.exp(mean(cells.filter(({ subject }) => subject === build).map(({ ratio }) => Math.log(ratio))))
}

/** Prints one table row. The columns have fixed widths, so that each row can be shown as soon as it is measured. */
function print(title: string, times: readonly string[], ratios: readonly string[]): void {
  console.log(title.padEnd(40) + [...times, ...ratios].map((text) => text.padStart(11)).join(''))
}

function shownRatio(ratio: number): string {
  return `${ratio.toFixed(2)} ×`
}

function rowOf(title: string, call: Row['call'], kilobytes: number, pace: Pace): Row {
  return { title, call, valueBytes: 1000 * kilobytes, keys: kilobytes < 100 ? 100 : 12, pace }
}

function optionsOf(given: CommandLine): Options {
  return { ...parseShared(given, OWN), roundTripMs: given.number('round-trip', 2, 0.4, 50) }
}
