/**
 * `npm run simulate`: runs clusters under random faults on virtual time, and prints each failed run with the command
 * that repeats it. A batch also fails if it never reached the situations that it must test (takeovers, blocked
 * partitions, …).
 */

import { writeFileSync } from 'node:fs'
import { scriptArguments } from '../../../scripts/script-arguments.ts'
import { RULES, type Rule } from '../../../src/kernel/rule-switch.ts'
import { historyLine } from '../../../src/testing/history.ts'
import {
  addCoverage,
  type Coverage,
  missingCoverage,
  NEEDED_FOR_RELAYS,
  noCoverage,
} from '../harness/coverage.ts'
import { ANY_SIZE, type ScenarioLimits } from '../harness/scenario.ts'
import { METHODS } from '../model/program.ts'
import { schedulesOf } from '../rules/schedules.ts'
import { missingEvents } from '../sites/simulation.ts'
import { drawPlannedWorkload, drawWorkload } from '../steady/draw.ts'
import { describeWorkload, OPERATIONS } from '../steady/workload.ts'
import { type RunKind, SIMULATIONS } from './kinds.ts'
import { WorkerPool } from './pool.ts'

/** The number of seeds that a worker receives in one task. */
const SEEDS_PER_TASK = 5
/**
 * A batch with at least this many seeds fails if a required situation, such as a takeover, never occurs. Smaller
 * batches are exempt.
 */
const BATCH_MIN = 100
const PROGRESS_MS = 10_000

const USAGE = `Usage: npm run simulate -- [options]

Runs clusters under random faults on virtual time. Each seed is one run.

  --seeds N        the number of seeds (default: 100)
  --from N         the first seed (default: taken from the clock, or 1 with --mutations)
  --workers N      the seeds that run at a time (default: 2)
  --nodes 3..7     the size of the clusters, as a number or a range
  --copies         simulates restarts, crashes and joins, with faults aimed at their frames
  --stores         simulates a region with a database, whose applications and database fail, too
  --sites          simulates two or three linked clusters, whose links and synchronizers fail, too
  --steady         simulates steady traffic on busy keys, without faults, and checks how long calls wait
  --planned        does the same during restarts, joins, backups and other planned operations, on slow disks
  --model          compares the results of all calls on entries with a reference model, without faults

  --seed N         replays one seed
  --trace          with --seed: prints the events of the run
  --history FILE   with --seed: writes what the clients asked and received

  --traces 1..10   prints a hash of the events of each seed; a refactoring changes none
  --mutations      breaks each rule of the protocol in turn, and fails if neither a schedule
                   (test/simulation/rules) nor a seed detects it
  --rule NAME      with --mutations or --seed: breaks only this rule`

const { values } = scriptArguments(USAGE, {
  options: {
    seeds: { type: 'string', default: '100' },
    seed: { type: 'string' },
    from: { type: 'string' },
    nodes: { type: 'string' },
    workers: { type: 'string', default: '2' },
    trace: { type: 'boolean', default: false },
    traces: { type: 'string' },
    history: { type: 'string' },
    mutations: { type: 'boolean', default: false },
    rule: { type: 'string' },
    copies: { type: 'boolean', default: false },
    stores: { type: 'boolean', default: false },
    sites: { type: 'boolean', default: false },
    steady: { type: 'boolean', default: false },
    planned: { type: 'boolean', default: false },
    model: { type: 'boolean', default: false },
  },
})

const chosen = (['copies', 'stores', 'sites', 'steady', 'planned', 'model'] as const).filter(
  (name) => values[name],
)
if (chosen.length > 1)
  throw new Error('give only one of --copies, --stores, --sites, --steady, --planned and --model')
if (
  (values.steady || values.planned || values.model) &&
  (values.mutations || values.rule !== undefined || values.nodes !== undefined)
)
  throw new Error(`--${chosen[0]} chooses its own healthy nodes: leave out --mutations, --rule and --nodes`)
const kind: RunKind = chosen[0] ?? 'cache'
const simulate = SIMULATIONS[kind]
const COUNTED = {
  cache: 'errors told to clients',
  copies: 'operations',
  stores: 'applications and database',
  sites: 'events and errors',
  steady: 'traffic',
  planned: 'traffic and operations',
  model: 'calls',
}

function limitsOf(nodes: string | undefined): ScenarioLimits {
  if (nodes === undefined) return ANY_SIZE
  const [min, max = min] = nodes.split('..').map(Number)
  if (min === undefined || max === undefined || !(min >= 1 && max >= min && max <= 9))
    throw new Error(`--nodes ${nodes}: give a number from 1 to 9, or a range such as 3..7`)
  return { nodesMin: min, nodesMax: max }
}

/** Runs each seed in `range` and prints the hash of its event trace. Returns whether all runs passed. */
async function traces(range: string): Promise<boolean> {
  const [first, last = first] = range.split('..').map(Number)
  if (!Number.isInteger(first) || !Number.isInteger(last) || Number(first) > Number(last))
    throw new Error(`--traces ${range}: give the number of a seed, or a range such as 1..10`)
  let passed = true
  for (let seed = Number(first); seed <= Number(last); seed++) {
    const { traceHash, violations } = await simulate(seed, { limits: limitsOf(values.nodes) })
    if (violations.length > 0) passed = false
    console.log(`seed ${seed}: ${traceHash}${violations.length === 0 ? '' : ' FAILED'}`)
  }
  return passed
}

function replayLine(seed: number, rule?: string): string {
  const nodes = values.nodes === undefined ? '' : ` --nodes ${values.nodes}`
  return `npm run simulate -- --seed ${seed}${kind === 'cache' ? '' : ` --${kind}`}${nodes}${rule === undefined ? '' : ` --rule ${rule}`}`
}

function ruleOf(name: string | undefined): Rule | undefined {
  if (name === undefined) return undefined
  const rule = RULES.find((one) => one === name)
  if (rule === undefined) throw new Error(`--rule ${name}: there are ${RULES.join(', ')}`)
  return rule
}

async function one(seed: number): Promise<boolean> {
  const startedMs = performance.now()
  const rule = ruleOf(values.rule)
  if (kind === 'steady') console.log(`seed ${seed} draws ${describeWorkload(drawWorkload(seed))}`)
  if (kind === 'planned') console.log(`seed ${seed} draws ${describeWorkload(drawPlannedWorkload(seed))}`)
  const report = await simulate(seed, {
    limits: limitsOf(values.nodes),
    ...(rule === undefined ? {} : { brokenRules: new Set([rule]) }),
    ...(values.trace ? { trace: (line: string): void => console.log(line) } : {}),
  })
  if (values.history !== undefined)
    writeFileSync(values.history, report.history.map((op) => `${historyLine(op)}\n`).join(''))
  for (const violation of report.violations) console.log(violation)
  console.log(coverageLine(report.coverage))
  console.log([...report.errors].map(([code, count]) => `${code} ${count}`).join(', '))
  console.log(
    `seed ${seed}: ${report.violations.length === 0 ? 'ok' : 'FAILED'} in ${(performance.now() - startedMs).toFixed(0)} ms, trace ${report.traceHash}`,
  )
  return report.violations.length === 0
}

async function runSeeds(first: number, count: number): Promise<boolean> {
  const pool = new WorkerPool(Number(values.workers))
  const sum = noCoverage()
  const errors = new Map<string, number>()
  const startedMs = performance.now()
  let done = 0
  let failed = 0
  const progress = setInterval(() => console.error(speed(done, startedMs)), PROGRESS_MS)
  const slices: Promise<void>[] = []
  for (let seed = first; seed < first + count; seed += SEEDS_PER_TASK) {
    const seeds = Array.from({ length: Math.min(SEEDS_PER_TASK, first + count - seed) }, (_, i) => seed + i)
    slices.push(
      pool.run({ seeds, limits: limitsOf(values.nodes), kind }).then((answer) => {
        done += seeds.length
        addCoverage(sum, answer.coverage)
        for (const [code, times] of answer.errors) errors.set(code, (errors.get(code) ?? 0) + times)
        for (const { seed: failing, violations } of answer.failures) {
          failed++
          console.log(`seed ${failing}: ${violations.slice(0, 3).join('\n  ')}\n  ${replayLine(failing)}`)
        }
      }),
    )
  }
  await Promise.all(slices)
  clearInterval(progress)
  pool.close()
  const neverMet = {
    cache: missingCoverage(sum),
    copies: [],
    stores: [],
    sites: missingEvents(errors),
    steady: [],
    planned: [
      ...OPERATIONS.filter((name) => !errors.has(name)),
      ...NEEDED_FOR_RELAYS.filter((name) => sum[name] === 0),
    ],
    model: METHODS.filter((name) => !errors.has(name)),
  }
  const missing = count >= BATCH_MIN ? neverMet[kind] : []
  console.log(coverageLine(sum))
  console.log(`${COUNTED[kind]}: ${[...errors].map(([code, times]) => `${code} ${times}`).join(', ')}`)
  if (missing.length > 0) console.log(`never met: ${missing.join(', ')}`)
  console.log(`${count - failed} of ${count} seeds from ${first} passed; ${speed(done, startedMs)}`)
  return failed === 0 && missing.length === 0
}

/**
 * Disables each safety rule in turn. Reports which scripted fault scenarios then fail, and how many random runs it
 * takes to find a violation.
 */
async function mutations(first: number, count: number): Promise<boolean> {
  const pool = new WorkerPool(Number(values.workers))
  const only = ruleOf(values.rule)
  let missed = 0
  const all = RULES.filter((rule) => kind !== 'sites' || rule.startsWith('site-'))
  for (const broken of only === undefined ? all : [only]) {
    const startedMs = performance.now()
    const found: { readonly seed: number; readonly violations: readonly string[] }[] = []
    let next = first
    const lane = async (): Promise<void> => {
      while (found.length === 0 && next < first + count) {
        const seeds = Array.from(
          { length: Math.min(SEEDS_PER_TASK, first + count - next) },
          (_, i) => next + i,
        )
        next += seeds.length
        const { failures } = await pool.run({ seeds, limits: limitsOf(values.nodes), broken, kind })
        found.push(...failures)
      }
    }
    await Promise.all(Array.from({ length: pool.size }, lane))
    const caught = found.sort((a, b) => a.seed - b.seed)[0]
    const tookS = ((performance.now() - startedMs) / 1000).toFixed(1)
    const harmed = await violationsWithoutRule(broken)
    if (caught === undefined) {
      if (harmed.length === 0) missed++
      console.log(`${broken.padEnd(28)} NOT CAUGHT in ${count} seeds (${tookS} s)`)
    } else {
      const what = caught.violations[0]?.split('\n')[0]?.slice(0, 120)
      console.log(
        `${broken.padEnd(28)} ${String(caught.seed - first + 1).padStart(5)} seeds (${tookS} s): ${what}`,
      )
    }
    for (const harm of harmed) console.log(`  ${harm}`)
    if (harmed.length === 0) console.log('  no schedule shows it')
  }
  pool.close()
  return missed === 0
}

/** Disables a safety rule, runs the scripted fault scenarios for that rule, and returns the violations. */
async function violationsWithoutRule(broken: Rule): Promise<string[]> {
  const lines: string[] = []
  for (const schedule of schedulesOf(broken)) {
    const harm = await schedule.run(new Set([broken]))
    if (harm !== undefined) lines.push(`${schedule.what}: ${harm}`)
  }
  return lines
}

/**
 * Formats the coverage counters. Zero counters are shown only for `cache` runs, because the other kinds of runs count
 * their own events instead.
 */
function coverageLine(coverage: Coverage): string {
  return Object.entries(coverage)
    .filter(([, count]) => kind === 'cache' || count > 0)
    .map(([name, count]) => `${name} ${count}`)
    .join(', ')
}

function speed(done: number, startedMs: number): string {
  const minutes = (performance.now() - startedMs) / 60_000
  return `${done} seeds in ${(minutes * 60).toFixed(0)} s, ${(done / minutes).toFixed(0)} per minute`
}

const first = Number(values.from ?? Math.floor(Date.now() / 1000) % 1_000_000_000)

function run(): Promise<boolean> {
  if (values.mutations) return mutations(Number(values.from ?? 1), Number(values.seeds))
  if (values.traces !== undefined) return traces(values.traces)
  return values.seed === undefined ? runSeeds(first, Number(values.seeds)) : one(Number(values.seed))
}

process.exitCode = (await run()) ? 0 : 1
