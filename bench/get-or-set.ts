/**
 * `npm run bench -- get-or-set` compares the `getOrSet` of ringcache and of other cache libraries. Several application
 * processes do the same work, in three phases:
 *
 * 1. *Misses*: all processes ask for a missing key at the same time. Ideally, the loader runs once per key.
 * 2. *Hits*: every process reads cached keys in a closed loop.
 * 3. *Hang*: requests arrive at a steady rate while the servers are stopped (SIGSTOP) for some seconds.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { nowMs } from '../test/harness/monotonic.ts'
import { DirectNetwork } from '../test/harness/network/direct-network.ts'
import type { Samples } from '../test/harness/open-loop.ts'
import { RemoteProcess } from '../test/harness/remote-process.ts'
import { runCommand } from './command.ts'
import type { ApplicationMethods, SubjectName } from './get-or-set/messages.ts'
import { type GetOrSetBenchOptions, parseOptions, USAGE } from './get-or-set/options.ts'
import { type HangWindow, hangOf, hitsOf, render, type SubjectFigures } from './get-or-set/report.ts'
import { SUBJECTS } from './get-or-set/subjects.ts'
import type { Servers } from './peers/peer.ts'
import { warnIfBusy } from './peers/process-usage.ts'
import { SERVER_PROGRAM, startServers } from './peers/registry.ts'
import { missingRingcache } from './peers/servers/ringcache.ts'

const APPLICATION_PROCESS = fileURLToPath(new URL('./get-or-set/application-process.ts', import.meta.url))
/** While cache misses are measured, a new uncached key is requested at this interval. */
const MISS_EVERY_MS = 50
const START_MS = 500

type Application = RemoteProcess<ApplicationMethods>

/**
 * Runs the benchmark and returns the exit code: 0 on success, 1 if a cache could not be measured or returned wrong
 * values, or 2 for invalid arguments.
 */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: parseOptions, run: measure })
}

async function measure(options: GetOrSetBenchOptions): Promise<number> {
  await warnIfBusy()
  const figures: SubjectFigures[] = []
  const failures: string[] = []
  for (const name of options.subjects) {
    console.error(`measuring ${name}`)
    try {
      figures.push(await measureSubject(name, options))
    } catch (error) {
      failures.push(`${name}: ${reasonOf(name, error)}`)
    }
  }
  for (const { subject, wrong } of figures)
    if (wrong > 0) failures.push(`${subject}: ${wrong} calls failed or returned a wrong value`)
  for (const line of render(figures)) console.log(line)
  for (const { subject } of figures) console.log(`${subject}: ${SUBJECTS[subject].about}`)
  if (options.json !== undefined)
    writeFileSync(options.json, `${JSON.stringify({ node: process.version, figures }, undefined, 2)}\n`)
  for (const failure of failures) console.error(`FAILED ${failure}`)
  return failures.length === 0 ? 0 : 1
}

function reasonOf(name: SubjectName, error: unknown): string {
  const program = SERVER_PROGRAM[SUBJECTS[name].servers]
  const text = error instanceof Error ? error.message : String(error)
  return program !== undefined && text.includes(`${program}: `)
    ? `${text} Is ${program} installed? sudo scripts/install-services.sh does it`
    : text
}

async function measureSubject(name: SubjectName, options: GetOrSetBenchOptions): Promise<SubjectFigures> {
  const { servers: kind, packages } = SUBJECTS[name]
  const problem = kind === 'ringcache' ? missingRingcache() : undefined
  if (problem !== undefined) throw new Error(problem)
  const servers = await startServers(kind, options.firstPort)
  const applications = Array.from(
    { length: options.processes },
    (_, at): Application =>
      new RemoteProcess(new DirectNetwork(0), `${name} application ${at + 1}`, APPLICATION_PROCESS),
  )
  try {
    const { keys, loadMs } = options
    const target = { subject: name, addresses: servers.addresses, keys, loadMs }
    await Promise.all(applications.map((one) => one.call('connect', target)))

    const { misses, callers, concurrency, seconds } = options
    const schedule = { startMs: nowMs() + START_MS, everyMs: MISS_EVERY_MS, misses, callers }
    const missed = await Promise.all(applications.map((one) => one.call('misses', schedule)))
    const hits = await Promise.all(applications.map((one) => one.call('hits', { seconds, concurrency })))
    const hang = await measureHang(applications, servers, options)
    return {
      subject: name,
      versions: { ...servers.versions, ...versionsOf(packages) },
      loadsPerMiss: missed.reduce((sum, { loads }) => sum + loads, 0) / misses,
      hits: hitsOf(hits),
      hang,
      wrong: [...missed, ...hits].reduce((sum, one) => sum + one.wrong, 0),
    }
  } finally {
    for (const pid of servers.pids) process.kill(pid, 'SIGCONT')
    await Promise.all(applications.map((one) => one[Symbol.asyncDispose]()))
    await servers.stop()
  }
}

async function measureHang(
  applications: readonly Application[],
  { pids }: Servers,
  { perSecond, newShare, hangSeconds }: GetOrSetBenchOptions,
): Promise<ReturnType<typeof hangOf>> {
  const rate = { perSecond: perSecond / applications.length, newShare }
  await Promise.all(applications.map((one) => one.call('serve', rate)))
  await sleep(1000 * hangSeconds)
  for (const pid of pids) process.kill(pid, 'SIGSTOP')
  const fromMs = nowMs()
  await sleep(1000 * hangSeconds)
  for (const pid of pids) process.kill(pid, 'SIGCONT')
  const window: HangWindow = { fromMs, toMs: nowMs() }
  await sleep(1000 * hangSeconds)
  const samples: Samples[] = await Promise.all(applications.map((one) => one.call('stop', null)))
  return hangOf(samples, window)
}

function versionsOf(packages: readonly string[]): Record<string, string> {
  return Object.fromEntries(packages.map((name) => [name, versionOf(name)]))
}

function versionOf(name: string): string {
  const manifest = readFileSync(new URL(`../node_modules/${name}/package.json`, import.meta.url), 'utf8')
  return (JSON.parse(manifest) as { version: string }).version
}
