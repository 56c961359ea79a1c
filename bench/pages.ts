/**
 * `npm run bench -- pages` measures `get` and `set` of query results and HTML pages, and compares them with ioredis and
 * JSON on a Redis with two replicas. The systems run in alternating short time slices, because the speed of a shared
 * machine changes from second to second. A wrong value ends the run with an error.
 */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { CommandLine } from '../test/harness/command-line.ts'
import { DirectNetwork } from '../test/harness/network/direct-network.ts'
import { RemoteProcess } from '../test/harness/remote-process.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'
import type { Call, Methods } from './pages/client-process.ts'
import { VALUES, type ValueName } from './pages/values.ts'
import { THIS_BUILD } from './peers/build.ts'
import { cpuUsOf } from './peers/process-usage.ts'
import { topFunctions } from './peers/profile.ts'
import { startReplicatedRedis } from './peers/servers/replicated-redis.ts'
import { missingRingcache, startRingcache } from './peers/servers/ringcache.ts'

interface Options {
  readonly values: readonly ValueName[]
  readonly build: string | undefined
  readonly portable: boolean
  readonly seconds: number
  readonly warmupSeconds: number
  readonly portBase: number
  readonly profile: string | undefined
  readonly json: string | undefined
}

interface Subject {
  readonly name: string
  readonly pids: readonly number[]
  readonly client: RemoteProcess<Methods>
}

export interface Cell {
  readonly value: ValueName
  readonly call: Call
  readonly subject: string
  readonly callsPerSecond: number
  /** `callsPerSecond` divided by the call rate of ioredis. */
  readonly ratio: number
  /** CPU time per call. */
  readonly clientUs: number
  readonly serversUs: number
}

const NAMES = Object.keys(VALUES) as ValueName[]
const HEAD = ['call', 'subject', 'calls/s', 'to ioredis', 'client µs', 'servers µs']
const TURN_MS = 250
const WARM_UP_CALLS_PER_SECOND = 500
const PORTS_APART = 10
const CLIENT = fileURLToPath(new URL('./pages/client-process.ts', import.meta.url))

const USAGE = `npm run bench -- pages [options]

  --value NAME   ${NAMES.join(', ')}; may be repeated (all)
  --build DIR    also measure another checkout, built
  --portable     also measure a client without native code, as in ringcache-client
  --seconds N    of each call, value and subject (3)
  --warmup N     seconds of small values for each subject (10). Each row then warms up for 500 calls times N
  --quick        --seconds 0.5 --warmup 1, to see that everything works
  --profile DIR  write CPU profiles of this build: the client in each row, the nodes in the whole run
  --json FILE    also write the figures to a file
  --port-base N  first of the 40 loopback ports used (8660)
`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: optionsOf, run: compare })
}

async function compare(options: Options): Promise<number> {
  const problem = missingRingcache() ?? missingRingcache(options.build)
  if (problem !== undefined) throw new Error(problem)
  const builds: [name: string, build: string | undefined][] = [['ringcache', THIS_BUILD]]
  if (options.portable) builds.push(['--portable', THIS_BUILD])
  if (options.build !== undefined) builds.push(['--build', options.build])
  builds.push(['ioredis', undefined])
  const { values, seconds, warmupSeconds } = options
  const totalSeconds =
    builds.length * ((values.includes('380k') ? 4 : 1) * warmupSeconds + 2.4 * values.length * seconds)
  console.log(
    `Node.js ${process.version}, 16 calls in flight. This takes about ${Math.ceil(totalSeconds)} s.`,
  )

  const stops: (() => PromiseLike<void>)[] = []
  const settings = options.profile === undefined ? {} : { profileFolder: options.profile }
  const cells: Cell[] = []
  try {
    const subjects: Subject[] = []
    for (const [at, [name, build]] of builds.entries()) {
      const port = options.portBase + at * PORTS_APART
      const servers = await (build === undefined
        ? startReplicatedRedis(port)
        : startRingcache(port, at === 0 ? settings : {}, build))
      const client = new RemoteProcess<Methods>(new DirectNetwork(0), name, CLIENT)
      stops.push(() => client[Symbol.asyncDispose](), servers.stop)
      await client.call('connect', { build, addresses: servers.addresses, portable: name === '--portable' })
      subjects.push({ name, pids: servers.pids, client })
    }
    for (const call of ['set', 'get'] as const) await inTurns(subjects, '2k', call, warmupSeconds / 2)
    for (const value of values) {
      for (const call of ['set', 'get'] as const)
        cells.push(...(await measure(subjects, value, call, options)))
      const rows = cells.filter((cell) => cell.value === value).map(rowOf)
      console.log(`\n${VALUES[value].title}\n${table([HEAD, ...rows]).join('\n')}`)
    }
  } finally {
    for (const stop of stops) await stop()
  }
  if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(cells, undefined, 2)}\n`)
  return 0
}

async function measure(
  subjects: readonly Subject[],
  value: ValueName,
  call: Call,
  options: Options,
): Promise<Cell[]> {
  await warmUp(subjects, value, call, options)
  const file =
    options.profile === undefined ? undefined : join(options.profile, `${call}-${value}.cpuprofile`)
  await subjects[0]?.client.call('profile', file)
  const cells = await inTurns(subjects, value, call, options.seconds)
  await subjects[0]?.client.call('profile', undefined)
  if (file !== undefined) console.log([file, ...topFunctions(file, 15)].join('\n'))
  return cells
}

/**
 * Warms up for a fixed number of calls rather than a fixed time, because V8 optimizes a function only after enough
 * calls. A workload with large values needs more time to make these calls.
 */
async function warmUp(
  subjects: readonly Subject[],
  value: ValueName,
  call: Call,
  options: Options,
): Promise<void> {
  const seconds = options.seconds / 5
  for (let calls = 0; calls <= WARM_UP_CALLS_PER_SECOND * options.warmupSeconds;) {
    const cells = await inTurns(subjects, value, call, seconds)
    calls += seconds * (cells[0] as Cell).callsPerSecond
  }
}

/** Measures the subjects in alternating time slices. The last subject, ioredis, is the baseline for the ratios. */
async function inTurns(
  subjects: readonly Subject[],
  value: ValueName,
  call: Call,
  seconds: number,
): Promise<Cell[]> {
  const tallies = subjects.map((subject) => ({ subject, calls: 0, ms: 0, clientUs: 0, serversUs: 0 }))
  const rounds = Math.ceil((1000 * seconds) / TURN_MS)
  for (let round = 0; round < rounds; round++) {
    // Reverse the order of the systems in every other round. The servers of one system finish leftover work during the
    // next time slice, and that work should not always slow down the same competitor.
    for (const tally of round % 2 === 0 ? tallies : tallies.toReversed()) {
      const { client, pids } = tally.subject
      const beforeUs = cpuUsOf(pids)
      const { calls, ms, cpuUs } = await client.call('turn', { value, call, ms: (1000 * seconds) / rounds })
      tally.serversUs += cpuUsOf(pids) - beforeUs
      tally.calls += calls
      tally.ms += ms
      tally.clientUs += cpuUs
    }
  }
  const peer = tallies.at(-1) as (typeof tallies)[number]
  return tallies.map(({ subject, calls, ms, clientUs, serversUs }) => ({
    value,
    call,
    subject: subject.name,
    callsPerSecond: (1000 * calls) / ms,
    ratio: calls / ms / (peer.calls / peer.ms),
    clientUs: clientUs / calls,
    serversUs: serversUs / calls,
  }))
}

function rowOf({ call, subject, callsPerSecond, ratio, clientUs, serversUs }: Cell): string[] {
  const rate = Math.round(callsPerSecond).toLocaleString('en-US')
  return [call, subject, rate, ratio.toFixed(2), clientUs.toFixed(1), serversUs.toFixed(1)]
}

function optionsOf(given: CommandLine): Options {
  const chosen = given.someOf('value', NAMES) ?? NAMES
  return {
    values: NAMES.filter((name) => chosen.includes(name)),
    build: given.path('build'),
    portable: given.has('portable'),
    seconds: given.number('seconds', given.has('quick') ? 0.5 : 3, 0.01, 600),
    warmupSeconds: given.number('warmup', given.has('quick') ? 1 : 10, 0, 600),
    portBase: given.whole('port-base', 8660, 1024, 65_000),
    profile: given.path('profile'),
    json: given.text('json'),
  }
}
