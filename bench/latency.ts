/** `npm run bench -- latency` measures small calls at a fixed rate, while the servers do each kind of long work. */

import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { DirectNetwork } from '../test/harness/network/direct-network.ts'
import { THIS_BUILD } from '../test/harness/processes.ts'
import { RemoteProcess } from '../test/harness/remote-process.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'
import type { Methods as CallerMethods, Latencies } from './latency/caller-process.ts'
import { chart } from './latency/chart.ts'
import { deploy, type Setup } from './latency/deployment.ts'
import { CLUSTER_WORK, WORK, type WorkName } from './latency/work.ts'
import type { Methods as WorkMethods } from './latency/work-process.ts'
import { warnIfBusy } from './peers/process-usage.ts'

interface Options extends Omit<Setup, 'subject'> {
  /** The folder of each build, or `redis`, by the name that the tables show. */
  readonly subjects: ReadonlyMap<string, string>
  readonly names: readonly WorkName[]
  readonly runs: number
  readonly chartFile: string | undefined
}

interface Result extends Latencies {
  readonly subject: string
  readonly name: WorkName
  readonly seconds: number
}

const NAMES = Object.keys(WORK) as WorkName[]
/** Shorter work is measured for this long, because a p99 needs enough calls. */
const WINDOW_MS_MIN = 2000
const FIGURES = {
  getP50: 'get p50',
  getP99: 'get p99',
  getMax: 'get max',
  setP99: 'set p99',
  seconds: 'work, s',
} as const
const USAGE = `npm run bench -- latency [options]

  --work A,B     the kinds of work (all): ${NAMES.join(', ')}
  --copies N     the number of servers, each with a copy of all entries (1)
  --entries N    of 500 bytes each (1000000)
  --memory N     the limit of each server in MB; 512 makes the cache full (2048)
  --redis        also measure redis-server
  --against DIR  also measure this built checkout
  --idle         make no calls, and measure only how long the work takes
  --runs N       print the range of this many runs (1)
  --chart FILE   draw the p99 of reads as an SVG file
  --port-base N  first of the 20 loopback ports used (8780)
`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse(given): Options {
      const copies = given.whole('copies', 1, 1, 5)
      const subjects = new Map([['ringcache', THIS_BUILD]])
      if (given.has('redis')) subjects.set('Redis', 'redis')
      const against = given.path('against')
      if (against !== undefined) subjects.set('other build', against)
      return {
        subjects,
        copies,
        names: (given.someOf('work', NAMES) ?? NAMES).filter(
          (name) => copies > 2 || !CLUSTER_WORK.includes(name),
        ),
        entries: given.whole('entries', 1e6, 2500, 1e8),
        memoryMb: given.whole('memory', 2048, 256, 65_536),
        isIdle: given.has('idle'),
        runs: given.whole('runs', 1, 1, 20),
        chartFile: given.path('chart'),
        portBase: given.whole('port-base', 8780, 1024, 65_000),
      }
    },
    run: compare,
  })
}

async function compare(options: Options): Promise<number> {
  const { subjects, names, runs, chartFile, isIdle } = options
  await warnIfBusy()
  // Only a timer starts a snapshot, so it gets servers of its own, where it disturbs no other work.
  const groups = [false, true].map((isSnapshot) =>
    names.filter((name) => (name === 'snapshot') === isSnapshot),
  )
  const turns = Array.from({ length: runs }, () => [...subjects]).flat()
  const results: Result[] = []
  const startMs = performance.now()
  for (const [turn, [label, subject]] of turns.entries()) {
    const minutesLeft = Math.ceil((((performance.now() - startMs) / turn) * (turns.length - turn)) / 60_000)
    process.stderr.write(
      `${turn + 1} of ${turns.length}${turn > 0 ? `, about ${minutesLeft} min left` : ''}, ${label}:`,
    )
    for (const group of groups)
      if (group.length > 0) results.push(...(await measure({ ...options, subject }, group)))
    process.stderr.write('\n')
  }
  const valuesOf = (name: WorkName, subject: string, figure: keyof typeof FIGURES): number[] =>
    results.filter((one) => one.name === name && one.subject === subject).map((one) => one[figure])
  const figures = isIdle ? (['seconds'] as const) : (Object.keys(FIGURES) as (keyof typeof FIGURES)[])
  const rows = names.flatMap((name) =>
    [...subjects]
      .filter(([, subject]) => valuesOf(name, subject, 'seconds').length > 0)
      .map(([label, subject], i) => [
        i === 0 ? WORK[name] : '',
        label,
        ...figures.map((figure) => range(valuesOf(name, subject, figure))),
      ]),
  )
  console.log(
    table([['meanwhile', 'times in ms', ...figures.map((figure) => FIGURES[figure])], ...rows]).join('\n'),
  )
  if (chartFile === undefined) return 0
  const marks = names.map((name) => ({
    label: WORK[name],
    series: [...subjects.values()].map((subject) => valuesOf(name, subject, 'getP99')),
  }))
  writeFileSync(chartFile, chart('The p99 of reads during other work', [...subjects.keys()], marks))
  return 0
}

async function measure(setup: Setup, names: readonly WorkName[]): Promise<Result[]> {
  const moduleOf = (name: string): string =>
    fileURLToPath(new URL(`latency/${name}-process.ts`, import.meta.url))
  await using servers = await deploy(setup, names.includes('snapshot'))
  await using worker = new RemoteProcess<WorkMethods>(new DirectNetwork(0), 'worker', moduleOf('work'))
  await using caller = new RemoteProcess<CallerMethods>(new DirectNetwork(0), 'caller', moduleOf('caller'))
  const known = await worker.call('open', setup)
  if (!setup.isIdle) {
    await caller.call('start', setup)
    await worker.call('run', 'nothing')
  }
  const results: Result[] = []
  for (const name of names.filter((one) => known.includes(one))) {
    process.stderr.write(` ${name}`)
    await worker.call('prepare', name)
    await caller.call('take', undefined)
    const window = sleep(Math.min(WINDOW_MS_MIN, setup.entries / 100))
    const startMs = performance.now()
    if (name === 'repair') await servers.restartLast()
    const seconds = ((await worker.call('run', name)) ?? performance.now() - startMs) / 1000
    await window
    results.push({ subject: setup.subject, name, seconds, ...(await caller.call('take', undefined)) })
  }
  return results
}

function range(values: readonly number[]): string {
  if (values.some(Number.isNaN)) return ''
  const [low, high] = [Math.min(...values), Math.max(...values)].map((value) =>
    value.toFixed(value < 10 ? 2 : 0),
  )
  return low === high ? `${low}` : `${low} to ${high}`
}
