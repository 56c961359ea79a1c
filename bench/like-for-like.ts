/**
 * `npm run bench -- like-for-like` produces the performance table of the README. The benchmark compares three ringcache
 * nodes with Redis in the same layout: three primaries that divide the keys and have two replicas each, with `WAIT 1`
 * after each write. It also measures a single Redis without replicas, which is a common setup. Three Node.js servers
 * that only send a fixed reply provide an upper bound.
 *
 * All clients of one system under test run in one process, and each client has its own loopback connections. CPU time
 * covers all threads, in user and kernel mode. "Writes" counts the servers' write system calls, which send to sockets
 * or wake a thread. Both figures come from Linux's /proc.
 *
 * Compare only runs on the same machine, because the cost per call depends on the load: a busier server batches more
 * calls together.
 */

import { writeFileSync } from 'node:fs'
import type { CommandLine } from '../test/harness/command-line.ts'
import { runCommand } from './command.ts'
import type { Layout } from './deployment/application-process.ts'
import { type OwnSettings, parseShared, type SharedOptions, sharedUsage } from './deployment/options.ts'
import { Subjects, type Tally } from './deployment/subjects.ts'
import type { Row } from './deployment/workload.ts'
import { warnIfBusy } from './peers/process-usage.ts'

interface Options extends SharedOptions {
  readonly clients: number
  readonly isTls: boolean
}

export interface Cell {
  readonly row: string
  readonly subject: string
  readonly callsPerSecond: number
  /** `callsPerSecond` divided by the call rate of Redis in the same layout. */
  readonly ratio: number
  /** The CPU time of the clients per call. `serversCpuUs` and `serversWrites` are also averages per call. */
  readonly clientsCpuUs: number
  readonly serversCpuUs: number
  readonly serversWrites: number
}

const SAME_LAYOUT = 'three Redis'
const REDIS: Record<string, Layout> = {
  [SAME_LAYOUT]: { kind: 'redis', primaries: 3, copies: 3 },
  'one Redis': { kind: 'redis', primaries: 1, copies: 1 },
}

/**
 * The warm-up time of the workload `set-early`. The time is fixed and short, because this workload measures how fast
 * the servers are soon after they start.
 */
const EARLY_SECONDS = 7
const ONE = { clients: 'one' } as const
const BUSY = { clients: 'pipelined', pace: { kind: 'closed', calls: 256 } } as const
const ROWS = {
  'set-early': rowOf(`1 client: set after ${EARLY_SECONDS} s`, 'set', ONE),
  'set-256': rowOf('1 client: 256 sets at a time', 'set', BUSY),
  'get-256': rowOf('1 client: 256 gets at a time', 'get', BUSY),
  'set-one': rowOf('1 client: set', 'set', ONE),
  'get-one': rowOf('1 client: get', 'get', ONE),
  mset: rowOf('1 client: mset of 100', 'mset', { ...ONE, keys: 100 }),
  'bulk-set': rowOf('100,000 keys: 256 sets', 'set', { ...BUSY, keys: 100_000 }),
  'bulk-mset': rowOf('100,000 keys: mset of 100', 'mset', { ...ONE, keys: 100_000 }),
  set: rowOf('all clients: set', 'set'),
  get: rowOf('all clients: get', 'get'),
  miss: rowOf('all clients: a miss of 10 kB', 'taggedMiss', { valueBytes: 10_000 }),
  invalidate: rowOf('all clients: invalidateTags', 'invalidateTag', { keys: 100_000 }),
}

const OWN: OwnSettings = { rows: ROWS, seconds: 2, portBase: 8760 }
const USAGE = `npm run bench -- like-for-like [options]

  --clients N      for the rows of all clients; each has one call under way (100)
  --tls            encrypt all connections, also those between servers, and leave out the empty server
${sharedUsage(OWN)}`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: optionsOf, run: compare })
}

async function compare(options: Options): Promise<number> {
  const { rows, clients, isTls, seconds, warmupSeconds } = options
  await warnIfBusy()
  await using subjects = new Subjects()
  await subjects.start(options, isTls ? REDIS : { ...REDIS, 'empty server': { kind: 'empty' } }, clients)

  console.log(`Node.js ${process.version}, ${clients} clients, values of 1 kB${isTls ? ', TLS' : ''}\n`)
  print('', ['', 'calls/s', 'ratio', 'clients, µs', 'servers, µs', 'writes'])
  const cells: Cell[] = []
  for (const [index, [name, row]] of rows.entries()) {
    await subjects.prepare(row)
    if (row === ROWS['set-early']) await subjects.measure(Math.min(EARLY_SECONDS, warmupSeconds))
    else await subjects.warmUp(warmupSeconds)
    for (const [at, cell] of cellsOf(name, await subjects.measure(seconds)).entries()) {
      print(at === 0 ? `${index + 1}/${rows.length} ${row.title}` : '', [
        cell.subject,
        Math.round(cell.callsPerSecond).toLocaleString('en-US'),
        `${cell.ratio.toFixed(2)} ×`,
        cell.clientsCpuUs.toFixed(1),
        cell.serversCpuUs.toFixed(1),
        cell.serversWrites.toFixed(2),
      ])
      cells.push(cell)
    }
  }
  if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(cells, undefined, 2)}\n`)
  return 0
}

function cellsOf(row: string, tallies: readonly Tally[]): Cell[] {
  const rateOf = ({ times, elapsedMs }: Tally): number => (1000 * times.length) / elapsedMs
  const redisRate = rateOf(tallies.find(({ subject }) => subject === SAME_LAYOUT) as Tally)
  return tallies.map((tally) => ({
    row,
    subject: tally.subject,
    callsPerSecond: rateOf(tally),
    ratio: rateOf(tally) / redisRate,
    clientsCpuUs: tally.clientsCpuUs / tally.times.length,
    serversCpuUs: tally.serversCpuUs / tally.times.length,
    serversWrites: tally.serversWrites / tally.times.length,
  }))
}

/** Prints one table row. The columns have fixed widths, so that each row can be shown as soon as it is measured. */
function print(title: string, columns: readonly string[]): void {
  console.log(title.padEnd(34) + columns.map((text) => text.padStart(13)).join(''))
}

function rowOf(title: string, call: Row['call'], more: Partial<Row> = {}): Row {
  return { title, call, valueBytes: 1000, keys: 1000, pace: { kind: 'closed', calls: 1 }, ...more }
}

function optionsOf(given: CommandLine): Options {
  return {
    ...parseShared(given, OWN),
    clients: given.whole('clients', 100, 1, 1000),
    isTls: given.has('tls'),
  }
}
