/**
 * `npm run bench -- costs` counts what ordinary work costs on the simulated cluster, and compares the counts with the
 * recorded table (docs/internals/testing.md, "The table of costs").
 */

import { fork, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type CommandLine, UsageError } from '../test/harness/command-line.ts'
import { buildRelease } from '../test/harness/earlier-release.ts'
import { THIS_BUILD } from '../test/harness/processes.ts'
import { runCommand } from './command.ts'
import type { Measurement } from './costs/measure.ts'
import type { Result } from './costs/measure-process.ts'
import { SCENARIOS } from './costs/scenarios.ts'
import {
  type Change,
  changesBetween,
  describeChange,
  describeGrowth,
  formatTable,
  parseTable,
  type Table,
} from './costs/table.ts'

const RECORDED = 'bench/costs/recorded.tsv'
const MEASURE_PROCESS = fileURLToPath(new URL('costs/measure-process.ts', import.meta.url))
/**
 * Each process runs a fixed list of scenarios on every machine. A few calls depend on what has run before, such as those
 * that load a package.
 */
const PROCESSES = 4
const PROGRESS_MS = 10_000
const USAGE = `npm run bench -- costs [options]

Fails if a count is worse than in ${RECORDED}.

  --record        writes the counts to that file instead
  --build FOLDER  compares with another built checkout instead
  --only TEXT     runs the scenarios whose names contain the text
  --percent N     by how much a count may be worse (2)
`

interface Options {
  readonly names: readonly string[]
  readonly records: boolean
  readonly otherBuild: string | undefined
  readonly tolerance: number
}

type Measurements = ReadonlyMap<string, Measurement>

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse,
    run: (options) => (options.records ? record(options) : compare(options)),
  })
}

function parse(given: CommandLine): Options {
  const names = [...SCENARIOS.keys()].filter((name) => name.includes(given.text('only') ?? ''))
  if (names.length === 0) throw new UsageError(`no scenario has that text in its name: see ${RECORDED}`)
  const otherBuild = given.path('build')
  if (otherBuild !== undefined && !existsSync(join(otherBuild, 'dist/testing/index.js')))
    throw new UsageError(`${otherBuild} is not a built checkout: run \`npm run build\` there`)
  if (otherBuild !== undefined && given.has('record')) throw new UsageError('give either --record or --build')
  return {
    names,
    records: given.has('record'),
    otherBuild,
    tolerance: given.number('percent', 2, 0, 1000) / 100,
  }
}

async function record({ names, tolerance }: Options): Promise<number> {
  const [recorded, measured] = [readRecorded(), tableOf(await measureAll(THIS_BUILD, names))]
  const rows = [...SCENARIOS.keys()].flatMap((name) => {
    const counts = measured.get(name) ?? recorded.get(name)
    return counts === undefined ? [] : [[name, counts] as const]
  })
  writeFileSync(join(THIS_BUILD, RECORDED), formatTable(new Map(rows)))
  const worse = changesBetween(recorded, measured, tolerance).filter(({ isWorse }) => isWorse)
  for (const change of worse) console.log(describeChange(change))
  console.log(
    `Recorded ${RECORDED}.${worse.length > 0 ? ' Say in the commit why the counts above are worse.' : ''}`,
  )
  return 0
}

async function compare({ names, otherBuild, tolerance }: Options): Promise<number> {
  const now = await measureAll(THIS_BUILD, names)
  const other = otherBuild === undefined ? undefined : await measureAll(otherBuild, names)
  const earlier = other === undefined ? readRecorded() : tableOf(other)
  const changes = changesBetween(earlier, tableOf(now), tolerance)
  const worse = changes.filter(({ isWorse }) => isWorse)
  const unrecorded = names.filter((name) => !earlier.has(name))
  const explanations = other ?? (await measureAsRecorded(worse))
  for (const change of changes) if (!change.isWorse) console.log(`better  ${describeChange(change)}`)
  for (const change of worse) {
    console.log(`WORSE   ${describeChange(change)}`)
    const side = sideOf(change)
    const [before, after] = [explanations.get(change.scenario), now.get(change.scenario)]
    if (side && before && after) console.log(describeGrowth(before.calls[side], after.calls[side]).join('\n'))
  }
  for (const name of unrecorded) console.log(`NEW     ${name}`)
  console.log(
    `${names.length} scenarios: ${worse.length} counts are worse, and ${changes.length - worse.length} better.`,
  )
  if (other === undefined && changes.length + unrecorded.length > 0)
    console.log(
      'If that is intended, run `npm run bench -- costs --record`, and give the reason in the commit.',
    )
  return worse.length + unrecorded.length > 0 ? 1 : 0
}

function sideOf({ column }: Change): 'client' | 'nodes' | undefined {
  if (column === 'clientCalls') return 'client'
  return column === 'nodeCalls' ? 'nodes' : undefined
}

/**
 * Measures the scenarios with more function calls on the commit that last recorded the table. The table has only sums,
 * because the calls of each function would fill a megabyte.
 */
async function measureAsRecorded(worse: readonly Change[]): Promise<Measurements> {
  const names = [...new Set(worse.filter(sideOf).map(({ scenario }) => scenario))]
  if (names.length === 0) return new Map()
  const log = spawnSync('git', ['log', '-1', '--format=%h', '--', RECORDED], {
    cwd: THIS_BUILD,
    encoding: 'utf8',
  })
  const commit = log.stdout?.trim()
  try {
    if (!commit) throw new Error('git does not know the table')
    console.error(`Building ${commit}, which recorded the table, to find the functions that grew`)
    return await measureAll(buildRelease(commit), names)
  } catch (error) {
    console.error(`The functions that grew are unknown; compare with --build to see them. ${String(error)}`)
    return new Map()
  }
}

async function measureAll(build: string, names: readonly string[]): Promise<Measurements> {
  const results = new Map<string, Measurement>()
  const startMs = performance.now()
  const progress = setInterval(() => {
    const leftS = ((performance.now() - startMs) / 1000 / (results.size || 1)) * (names.length - results.size)
    console.error(`${results.size} of ${names.length} scenarios, about ${Math.ceil(leftS)} s left`)
  }, PROGRESS_MS)
  const work = async (index: number): Promise<void> => {
    const child = fork(MEASURE_PROCESS, [build, ...names.filter((_, at) => at % PROCESSES === index)])
    child.on('message', (result: Result) => results.set(...result))
    const [code] = await once(child, 'close')
    if (code !== 0) throw new Error('a scenario has failed: its error is above')
  }
  const processes = Array.from({ length: Math.min(PROCESSES, names.length) }, (_, index) => work(index))
  await Promise.all(processes).finally(() => clearInterval(progress))
  return new Map(names.map((name) => [name, results.get(name) as Measurement]))
}

function tableOf(measurements: Measurements): Table {
  return new Map([...measurements].map(([name, { counts }]) => [name, counts]))
}

function readRecorded(): Table {
  return parseTable(readFileSync(join(THIS_BUILD, RECORDED), 'utf8'))
}
