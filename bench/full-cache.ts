/**
 * `npm run bench -- full-cache` compares three full nodes with Redis in the same layout, because a cache in production
 * is full. Both have three machines of the same memory, and three copies of each entry. One client keeps 64 requests
 * in flight, with values of mixed sizes that do not compress.
 *
 * A machine runs one node, or one primary and two replicas of Redis. Each of those has a quarter of the memory as its
 * `maxmemory`, which leaves a quarter for fragmentation and buffers. Both systems evict by LRU.
 */

import { writeFileSync } from 'node:fs'
import type { CommandLine } from '../test/harness/command-line.ts'
import { runCommand } from './command.ts'
import { type OwnSettings, parseShared, type SharedOptions, sharedUsage } from './deployment/options.ts'
import { Subjects, type Tally } from './deployment/subjects.ts'
import type { Row } from './deployment/workload.ts'
import { warnIfBusy } from './peers/process-usage.ts'

interface Options extends SharedOptions {
  readonly memoryMb: number
}

export interface Cell {
  readonly row: string
  readonly subject: string
  readonly requestsPerSecond: number
  /** `requestsPerSecond` divided by that of Redis. */
  readonly ratio: number
  readonly p99Ms: number
  /** The share of the requests that found their entry. */
  readonly hitRatio: number
  /** The entries for each megabyte of the servers' highest anonymous memory, which holds three copies of them. */
  readonly entriesPerMb: number
}

const MEDIAN_BYTES = 2000
/** About so many entries fit for each megabyte of a machine. */
const FITTING_PER_MB = 180
const REDIS = 'three Redis'

/** The numbers of keys are multiples of the entries that fit. */
function rowsFor(memoryMb: number): Record<string, Row> {
  const rowOf = (title: string, call: Row['call'], keys: number, stored: number): Row => ({
    title,
    call,
    valueBytes: MEDIAN_BYTES,
    keys: Math.round(keys * FITTING_PER_MB * memoryMb),
    storedKeys: Math.round(stored * FITTING_PER_MB * memoryMb),
    pace: { kind: 'closed', calls: 64 },
    clients: 'pipelined',
  })
  return {
    overwrite: rowOf('replace random entries', 'overwrite', 0.8, 0.8),
    aside: rowOf('read, and store what is missed', 'readAside', 10, 1.6),
  }
}

const OWN: OwnSettings = { rows: rowsFor(1), seconds: 6, portBase: 8920 }
const USAGE = `npm run bench -- full-cache [options]

  --memory MB      of each of the three machines (512)
${sharedUsage(OWN)}`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: optionsOf, run: compare })
}

function optionsOf(given: CommandLine): Options {
  const memoryMb = given.whole('memory', 512, 128, 65_536)
  return { ...parseShared(given, { ...OWN, rows: rowsFor(memoryMb) }), memoryMb }
}

async function compare(options: Options): Promise<number> {
  const { rows, memoryMb, seconds, warmupSeconds } = options
  await warnIfBusy()
  await using subjects = new Subjects()
  await subjects.start(options, { [REDIS]: { kind: 'redis', primaries: 3, copies: 3 } }, 1)

  console.log(`Node.js ${process.version}, three machines of ${memoryMb} MB\n`)
  print('', ['', 'requests/s', 'ratio', 'p99, ms', 'hits', 'entries/MB'])
  const cells: Cell[] = []
  for (const [name, row] of rows) {
    console.error(`storing ${row.storedKeys} entries, and warming up`)
    await subjects.prepare(row)
    await subjects.warmUp(warmupSeconds)
    const tallies = await subjects.measure(seconds)
    for (const [at, cell] of cellsOf(name, tallies, await subjects.entryCounts()).entries()) {
      print(at === 0 ? row.title : '', [
        cell.subject,
        Math.round(cell.requestsPerSecond).toLocaleString('en-US'),
        `${cell.ratio.toFixed(2)} ×`,
        cell.p99Ms.toFixed(1),
        row.call === 'readAside' ? `${(100 * cell.hitRatio).toFixed(1)} %` : '',
        cell.entriesPerMb.toFixed(1),
      ])
      cells.push(cell)
    }
  }
  if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(cells, undefined, 2)}\n`)
  return 0
}

function cellsOf(row: string, tallies: readonly Tally[], entryCounts: readonly number[]): Cell[] {
  const rateOf = ({ times, elapsedMs }: Tally): number => (1000 * times.length) / elapsedMs
  const redisRate = rateOf(tallies.find(({ subject }) => subject === REDIS) as Tally)
  return tallies.map((tally, at) => ({
    row,
    subject: tally.subject,
    requestsPerSecond: rateOf(tally),
    ratio: rateOf(tally) / redisRate,
    p99Ms: Float64Array.from(tally.times).sort()[Math.floor(0.99 * tally.times.length)] ?? 0,
    hitRatio: tally.hitCount / tally.times.length,
    entriesPerMb: (entryCounts[at] ?? 0) / (tally.serversBytesMax / 2 ** 20),
  }))
}

function print(title: string, columns: readonly string[]): void {
  console.log(title.padEnd(32) + columns.map((text) => text.padStart(13)).join(''))
}
