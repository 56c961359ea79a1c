/**
 * `npm run bench -- fleet`: what a call costs the servers when it comes from one of many clients. Each client has its own
 * connections and one call under way, so no two calls share a frame. The clients of a subject are in one process, on
 * loopback. The peer is ioredis on a Redis with two replicas, where each write is followed by `WAIT 1`.
 *
 * A figure is the CPU time of all threads of the three servers during a row's turns, in user and kernel mode, divided by
 * the calls. Writes are their system calls that write, to sockets or to wake a thread. Both come from Linux's /proc.
 * Servers share more work among calls the busier they are, so compare only runs on the same machine.
 */

import { writeFileSync } from 'node:fs'
import type { CommandLine } from '../scripts/harness/command-line.ts'
import { runCommand } from './command.ts'
import { type OwnSettings, parseShared, type SharedOptions, sharedUsage } from './deployment/options.ts'
import { Subjects, type Tally } from './deployment/subjects.ts'
import type { Row } from './deployment/workload.ts'

interface Options extends SharedOptions {
  readonly clients: number
  readonly isTls: boolean
}

export interface FleetCell {
  readonly row: string
  readonly subject: string
  /** Of the servers, per call. */
  readonly cpuUs: number
  readonly writes: number
  /** Of the CPU time to that of Redis. */
  readonly ratio: number
  readonly callsPerSecond: number
}

const ROWS = {
  set: rowOf('set 1 kB', 'set', 1000),
  get: rowOf('get 1 kB', 'get', 1000),
  'rate-limit': rowOf('rateLimit', 'rateLimit', 0),
  miss: rowOf('getOrSet miss, 10 kB, a tag', 'taggedMiss', 10_000),
  invalidate: rowOf('invalidateTags', 'invalidateTag', 0),
}

const OWN: OwnSettings = { rows: ROWS, seconds: 5, portBase: 8760 }
const USAGE = `npm run bench -- fleet [options]

  --clients N      each with one call under way (100)
  --tls            encrypt all connections of both subjects, also those between servers
${sharedUsage(OWN)}`

/** @returns the exit code */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: optionsOf, run: compare })
}

async function compare(options: Options): Promise<number> {
  await using subjects = new Subjects()
  await subjects.start(options, options.clients)
  await subjects.warmUp([ROWS.set, ROWS.get], options.warmupSeconds)

  console.log(`Node.js ${process.version}, ${options.clients} clients${options.isTls ? ', TLS' : ''}\n`)
  print('servers, per call', ['', 'CPU µs', 'to Redis', 'writes', 'calls/s'])
  const cells: FleetCell[] = []
  for (const [name, row] of options.rows) {
    for (const [at, cell] of cellsOf(name, await subjects.measure(row, options.seconds)).entries()) {
      const { subject, cpuUs, ratio, writes, callsPerSecond } = cell
      const rate = Math.round(callsPerSecond).toLocaleString('en-US')
      print(at === 0 ? row.title : '', [
        subject,
        cpuUs.toFixed(1),
        `${ratio.toFixed(2)} ×`,
        writes.toFixed(2),
        rate,
      ])
      cells.push(cell)
    }
  }
  for (const build of subjects.names.slice(0, -1)) {
    const [invalidation, set] = ['invalidate', 'set'].map((name) =>
      cells.find(({ row, subject }) => row === name && subject === build),
    )
    if (invalidation !== undefined && set !== undefined)
      console.log(`${build}: an invalidation costs ${(invalidation.cpuUs / set.cpuUs).toFixed(1)} sets`)
  }
  if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(cells, undefined, 2)}\n`)
  return 0
}

function cellsOf(row: string, tallies: readonly Tally[]): FleetCell[] {
  const cpuUsOf = ({ serversCpuUs, times }: Tally): number => serversCpuUs / times.length
  return tallies.map((tally) => ({
    row,
    subject: tally.subject,
    cpuUs: cpuUsOf(tally),
    writes: tally.serversWrites / tally.times.length,
    ratio: cpuUsOf(tally) / cpuUsOf(tallies.at(-1) as Tally),
    callsPerSecond: (1000 * tally.times.length) / tally.elapsedMs,
  }))
}

/** The columns have fixed widths, so that each row can be shown as soon as it is measured. */
function print(title: string, columns: readonly string[]): void {
  console.log(title.padEnd(28) + columns.map((text) => text.padStart(11)).join(''))
}

function rowOf(title: string, call: Row['call'], valueBytes: number): Row {
  return { title, call, valueBytes, keys: 1000, pace: { kind: 'closed', calls: 1 } }
}

function optionsOf(given: CommandLine): Options {
  return {
    ...parseShared(given, OWN),
    clients: given.whole('clients', 100, 1, 1000),
    isTls: given.has('tls'),
  }
}
