/**
 * `npm run bench -- overhead --build DIR` measures the overhead of this build relative to another build, to within a
 * percent. The exit code is 1 if the overhead exceeds a limit.
 *
 * The two builds alternate ten times a second, because the speed of a shared machine changes by more than a percent
 * from second to second. The measurement is repeated with new processes, since V8 does not optimize the same code
 * equally well each time.
 */

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { type CommandLine, UsageError } from '../test/harness/command-line.ts'
import { mean, median } from '../test/harness/statistics.ts'
import { runCommand } from './command.ts'
import type { Turn, TurnRequestMs } from './overhead/client-process.ts'
import { THIS_BUILD } from './peers/build.ts'
import { cpuUsOf } from './peers/process-usage.ts'
import { missingRingcache, startRingcache } from './peers/servers/ringcache.ts'

interface Options {
  readonly build: string
  readonly passes: number
  readonly seconds: number
  readonly portBase: number
}

/** A cluster of one build, and its client. */
interface Subject extends AsyncDisposable {
  readonly pids: readonly number[]
  turn(): Promise<Turn>
}

/** Calls per second, and microseconds of CPU per call. */
interface Figures {
  readonly rate: number
  readonly clientUs: number
  readonly nodesUs: number
}

const TURN_MS: TurnRequestMs = 100
/** The warm-up lasts long enough for V8 to optimize the code of four processes on two cores. */
const WARMUP_SECONDS = 10
const PORTS_APART = 10

const COSTS: readonly [what: string, limit: number, of: (own: Figures, other: Figures) => number][] = [
  ['throughput', 3, (own, other) => 1 - own.rate / other.rate],
  ['CPU of the nodes (metrics, hot keys)', 3, (own, other) => own.nodesUs / other.nodesUs - 1],
  ['CPU of the client (counters, tracing that is off)', 1, (own, other) => own.clientUs / other.clientUs - 1],
]

const USAGE = `npm run bench -- overhead --build DIR [options]

  --build DIR    the other checkout, built. With this one (.), the result is the noise of the machine
  --passes N     (6)
  --seconds N    of each build per pass, after ${WARMUP_SECONDS} of warm-up (6)
  --port-base N  first of the loopback ports used (8560)
`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: optionsOf, run: compare })
}

async function compare(options: Options): Promise<number> {
  const problem = missingRingcache() ?? missingRingcache(options.build)
  if (problem !== undefined) throw new Error(problem)
  const passes: [Figures, Figures][] = []
  for (let pass = 0; pass < options.passes; pass++) {
    // Alternate which build starts first. The first build is at a disadvantage: its processes sit idle while the second
    // build starts, so V8 shrinks their heaps.
    const isOwnFirst = pass % 2 === 0
    await using first = await start(isOwnFirst ? THIS_BUILD : options.build, options.portBase)
    await using second = await start(isOwnFirst ? options.build : THIS_BUILD, options.portBase + PORTS_APART)
    await inTurns([first, second], WARMUP_SECONDS)
    const figures = await inTurns([first, second], options.seconds)
    if (!isOwnFirst) figures.reverse()
    console.log(`this: ${shown(figures[0])}; other: ${shown(figures[1])}`)
    passes.push(figures)
  }
  let exitCode = 0
  for (const [what, limit, of] of COSTS) {
    const costs = passes.map(([own, other]) => 100 * of(own, other))
    const [cost, average] = [median(costs), mean(costs)]
    const error = Math.sqrt(mean(costs.map((one) => (one - average) ** 2)) / Math.max(1, costs.length - 1))
    const verdict = cost > limit ? ' EXCEEDED' : ''
    console.log(`cost in ${what}: ${cost.toFixed(1)} % ± ${error.toFixed(1)} (limit ${limit} %)${verdict}`)
    if (cost > limit) exitCode = 1
  }
  return exitCode
}

async function inTurns(subjects: readonly [Subject, Subject], seconds: number): Promise<[Figures, Figures]> {
  const tally = (subject: Subject) => ({ subject, calls: 0, ms: 0, cpuUs: 0, nodesUs: 0 })
  const [own, other] = [tally(subjects[0]), tally(subjects[1])]
  for (let round = 0; round < (1000 * seconds) / TURN_MS; round++) {
    for (const sums of [own, other]) {
      const beforeUs = cpuUsOf(sums.subject.pids)
      const { calls, ms, cpuUs } = await sums.subject.turn()
      sums.nodesUs += cpuUsOf(sums.subject.pids) - beforeUs
      sums.calls += calls
      sums.ms += ms
      sums.cpuUs += cpuUs
    }
  }
  const figures = ({ calls, ms, cpuUs, nodesUs }: typeof own): Figures => ({
    rate: (1000 * calls) / ms,
    clientUs: cpuUs / calls,
    nodesUs: nodesUs / calls,
  })
  return [figures(own), figures(other)]
}

async function start(build: string, port: number): Promise<Subject> {
  const servers = await startRingcache(port, {}, build)
  const client = fork(new URL('./overhead/client-process.ts', import.meta.url), [build, ...servers.addresses])
  const gone = new AbortController()
  client.once('exit', (code) => gone.abort(new Error(`the client of ${build} ended with exit code ${code}`)))
  const answer = async (): Promise<Turn> => (await once(client, 'message', { signal: gone.signal }))[0]
  const stop = (): Promise<void> => {
    client.kill('SIGKILL')
    return servers.stop()
  }
  try {
    await answer()
  } catch (error) {
    await stop()
    throw error
  }
  const turn = (): Promise<Turn> => {
    client.send(TURN_MS)
    return answer()
  }
  return { pids: servers.pids, turn, [Symbol.asyncDispose]: stop }
}

function shown({ rate, clientUs, nodesUs }: Figures): string {
  return `${Math.round(rate).toLocaleString('en-US')} op/s, client ${clientUs.toFixed(2)} µs, nodes ${nodesUs.toFixed(2)} µs`
}

function optionsOf(given: CommandLine): Options {
  const build = given.path('build')
  if (build === undefined) throw new UsageError('--build is required')
  return {
    build,
    passes: given.whole('passes', 6, 1, 100),
    seconds: given.whole('seconds', 6, 1, 600),
    portBase: given.whole('port-base', 8560, 1024, 65_000),
  }
}
