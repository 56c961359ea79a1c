/**
 * `npm run bench -- like-for-like`: the table of the README. It compares three nodes with Redis in the same layout: three
 * primaries that divide the keys and have two replicas each, with `WAIT 1` after each write. One Redis without replicas, which many
 * users have, and three empty Node.js servers, which are the limit, run beside them.
 *
 * The clients of a subject are in one process, on loopback, and each has its own connections. CPU time is that of all threads, in
 * user and kernel mode. Writes are the system calls of the servers that write, to sockets or to wake a thread. Both come from
 * Linux's /proc. Servers share more work among calls the busier they are, so compare only runs on the same machine.
 */

import { writeFileSync } from 'node:fs'
import type { CommandLine } from '../scripts/harness/command-line.ts'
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
  /** Its calls per second divided by those of Redis in the same layout. */
  readonly ratio: number
  /** These three are for one call. */
  readonly clientsCpuUs: number
  readonly serversCpuUs: number
  readonly serversWrites: number
}

const SAME_LAYOUT = 'three Redis'
const REDIS: Record<string, Layout> = {
  [SAME_LAYOUT]: { kind: 'redis', primaries: 3, copies: 3 },
  'one Redis': { kind: 'redis', primaries: 1, copies: 1 },
}

/** The first row shows how soon new servers are fast, so its warm-up has this fixed length. */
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

/** @returns the exit code */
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

/** The columns have fixed widths, so that each row can be shown as soon as it is measured. */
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
