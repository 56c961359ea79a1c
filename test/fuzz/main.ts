/**
 * `npm run fuzz` feeds ringcache's parsers with mutations of valid inputs (test/fuzz), and prints how many inputs each
 * target has accepted and refused.
 *
 * Each finding is printed with its minimized input and the command that reproduces it. A parser that hangs is reported
 * after 20 seconds of CPU time.
 */

import { Worker } from 'node:worker_threads'
import { scriptArguments } from '../../scripts/script-arguments.ts'
import { countSteps, type Finding, Fuzzer } from './fuzzer.ts'
import { TARGETS } from './targets.ts'

/** The number of cases to run on one target before switching to the next target. */
const CASES_PER_ROUND = 500
const PROGRESS_MS = 30_000
const HANG_MS = 20_000
/** The maximum number of findings that are printed for one target. */
const FINDINGS_MAX = 5
const SHOWN_BYTES = 400

const USAGE = `Usage: npm run fuzz -- [options]

Feeds the parsers with damaged input.

  --minutes N     how long to run (default: 1)
  --cases N       instead of minutes: ends after this many cases of each target
  --target NAME   runs only this target
  --seed N        repeats the inputs of an earlier run`

const { values } = scriptArguments(USAGE, {
  options: {
    minutes: { type: 'string' },
    cases: { type: 'string' },
    target: { type: 'string' },
    seed: { type: 'string' },
  },
})

function numberOf(name: 'minutes' | 'cases' | 'seed'): number | undefined {
  const text = values[name]
  if (text === undefined) return undefined
  const number = Number(text)
  if (!(number >= 0) || (name !== 'minutes' && !Number.isSafeInteger(number)))
    throw new Error(`--${name} ${text}: give a number`)
  return number
}

function repeatLine(target: string, seed: number): string {
  return `npm run fuzz -- --target '${target}' --seed ${seed} --cases 1`
}

function show({ target, seed, problem, input }: Finding): void {
  const bytes = Buffer.from(input)
  const more = bytes.length > SHOWN_BYTES ? `… ${bytes.length} bytes` : ''
  console.log(`\nFOUND in ${target}: ${problem}`)
  console.log(`  input (hex): ${bytes.toString('hex', 0, SHOWN_BYTES)}${more}`)
  console.log(`  input (text): ${JSON.stringify(bytes.toString('utf8', 0, SHOWN_BYTES))}${more}`)
  console.log(`  again: ${repeatLine(target, seed)}`)
}

/** Detects a hanging parser from a worker thread, because such a parser also blocks the timers of the main thread. */
class Watchdog {
  /**
   * The state shared with the worker: the index of the current target, the current seed, and the number of cases
   * started.
   */
  readonly #state = new Int32Array(new SharedArrayBuffer(12))
  readonly #worker: Worker

  constructor(names: readonly string[]) {
    const program = `
      const { workerData: { state, names, hangMs } } = require('node:worker_threads')
      const { writeSync } = require('node:fs')
      const cpuMs = () => { const { user, system } = process.cpuUsage(); return (user + system) / 1000 }
      let seen = -1
      let sinceMs = 0
      setInterval(() => {
        const count = Atomics.load(state, 2)
        if (count !== seen) sinceMs = cpuMs()
        if (cpuMs() - sinceMs > hangMs) {
          const [name, seed] = [names[Atomics.load(state, 0)], Atomics.load(state, 1) >>> 0]
          writeSync(1, "\\nFOUND in " + name + ": it has not ended after " + hangMs + " ms of computing\\n  again: npm run fuzz -- --target '" + name + "' --seed " + seed + " --cases 1\\n")
          process.kill(process.pid, 'SIGKILL')
        }
        seen = count
      }, 1000)`
    const workerData = { state: this.#state, names, hangMs: HANG_MS }
    this.#worker = new Worker(program, { eval: true, workerData, execArgv: [] })
    this.#worker.unref()
  }

  begins(target: number, seed: number): void {
    Atomics.store(this.#state, 0, target)
    Atomics.store(this.#state, 1, seed | 0)
    Atomics.add(this.#state, 2, 1)
  }

  async end(): Promise<void> {
    await this.#worker.terminate()
  }
}

async function main(): Promise<boolean> {
  const chosen = TARGETS.filter(({ name }) => values.target === undefined || name === values.target)
  if (chosen.length === 0)
    throw new Error(`--target ${values.target}: there are ${TARGETS.map(({ name }) => name).join(', ')}`)
  const cases = numberOf('cases') ?? Number.POSITIVE_INFINITY
  const minutes = numberOf('minutes') ?? (Number.isFinite(cases) ? Number.POSITIVE_INFINITY : 1)
  const firstSeed = numberOf('seed') ?? Math.floor(Math.random() * 2 ** 31)
  console.log(`${chosen.length} targets from seed ${firstSeed} on`)
  const restore = countSteps()
  const fuzzers: Fuzzer[] = []
  for (const target of chosen) fuzzers.push(await Fuzzer.of(target))
  const findings = new Map<string, Finding[]>()
  const watchdog = new Watchdog(chosen.map(({ name }) => name))
  const begunMs = performance.now()
  let shownMs = begunMs
  const isOver = (): boolean => performance.now() - begunMs >= minutes * 60_000
  for (let first = 0; first < cases && !isOver(); first += CASES_PER_ROUND) {
    for (const [at, fuzzer] of fuzzers.entries()) {
      for (let i = first; i < Math.min(first + CASES_PER_ROUND, cases) && !isOver(); i++) {
        const seed = (firstSeed + i) >>> 0
        watchdog.begins(at, seed)
        const finding = await fuzzer.run(seed)
        if (finding === undefined) continue
        const { name } = fuzzer.target
        const known = findings.get(name) ?? []
        findings.set(name, [...known, finding])
        const isNew =
          finding.problem.startsWith('changed') ||
          known.every(({ problem }) => problem.slice(0, 200) !== finding.problem.slice(0, 200))
        if (isNew && known.length < FINDINGS_MAX) show(finding)
      }
    }
    if (performance.now() - shownMs < PROGRESS_MS) continue
    shownMs = performance.now()
    const done = fuzzers.reduce((sum, { counts }) => sum + counts.cases, 0)
    const found = [...findings.values()].reduce((sum, { length }) => sum + length, 0)
    console.log(`${Math.round((shownMs - begunMs) / 1000)} s: ${done} cases, ${found} findings`)
  }
  restore()
  console.log('\ncases      read  findings  target')
  for (const { target, counts } of fuzzers) {
    const found = findings.get(target.name)?.length ?? 0
    const columns = [
      String(counts.cases).padStart(8),
      String(counts.read).padStart(8),
      String(found).padStart(8),
    ]
    console.log(`${columns.join('  ')}  ${target.name}`)
  }
  await watchdog.end()
  return findings.size === 0
}

process.exitCode = (await main()) ? 0 : 1
