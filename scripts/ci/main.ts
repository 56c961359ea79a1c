/**
 * The main program of `.ci/run`, started once that script has installed Node.js. This folder uses no npm
 * packages, because it runs before `npm ci`. Test steps run one after another, so that nothing competes for the CPU
 * with tests that depend on real time.
 */

import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { scriptArguments } from '../script-arguments.ts'
import { chooseSuites, isTouched, readHistory } from './choice.ts'
import { findTests, suitesOf } from './membership.ts'
import { Report, timeLine } from './report.ts'
import { npmRun, Steps } from './steps.ts'
import { CORE, RUN_MINUTES_MAX, SUITES, type Suite } from './suites.ts'

const KNOWN = [CORE, ...SUITES]
const ALL = KNOWN.filter(({ byName }) => !byName)
const namesOf = (suites: readonly Suite[]): string => suites.map(({ name }) => name).join(' ')

const USAGE = `Usage: .ci/run [all | SUITE…] [--list]

Without a name, it runs the core and as many other suites as fit into half an hour.

  --list   prints the names of the suites instead of running them

all runs: ${namesOf(ALL)}
Only by name: ${namesOf(KNOWN.filter(({ byName }) => byName))}`

const root: string = resolve(import.meta.dirname, '../..')
const history = readHistory(root)

function suitesNamed(names: readonly string[]): Suite[] {
  if (names.length === 0) return chooseSuites(CORE, SUITES, history, RUN_MINUTES_MAX)
  const unknown = names.find((name) => name !== 'all' && !KNOWN.some((suite) => suite.name === name))
  if (unknown !== undefined) {
    console.error(`There is no suite "${unknown}".\n\n${USAGE}`)
    process.exit(2)
  }
  return KNOWN.filter((suite) => names.includes(suite.name) || (names.includes('all') && ALL.includes(suite)))
}

/** Installs and builds what these suites need, and nothing else. */
async function prepareSuites(steps: Steps, suites: readonly Suite[]): Promise<void> {
  const servers = [...new Set(suites.flatMap(({ servers = [] }) => servers))]
  if (servers.length > 0)
    await steps.command(`install ${servers.join(', ')}`, ['scripts/install-services.sh', ...servers])
  if (suites.some(({ needsReleases }) => needsReleases))
    await steps.command('build the previous release', [
      process.execPath,
      'test/support/processes/build-releases.ts',
    ])
}

async function runSuite(steps: Steps, suite: Suite): Promise<void> {
  if (suite === CORE) {
    await steps.quickTests('npm test', 'fast')
    await steps.quickTests('slow tests', 'slow')
    await steps.command('the table of costs', npmRun('bench', 'costs'))
  }
  const files = findTests(root).files.filter((file) => suitesOf(file, KNOWN).includes(suite))
  if (files.length > 0) await steps.fullTests(`${suite.name}: tests`, files)
  if (suite.packages !== undefined) await steps.packages(`${suite.name}: packages`, suite.packages)
}

/** Installs and builds the project, and runs the suites. @returns a line per suite with its duration. */
async function runSuites(steps: Steps, suites: readonly Suite[]): Promise<string[]> {
  const installed = await steps.command('install and build', [
    'npm',
    'ci',
    '--prefer-offline',
    '--no-audit',
    '--no-fund',
  ])
  if (installed === undefined) return []
  await Promise.all([
    suites.includes(CORE) ? steps.command('npm run check', npmRun('check')) : undefined,
    prepareSuites(steps, suites),
  ])
  const times: string[] = []
  for (const [index, suite] of suites.entries()) {
    const minutesLeft = suites.slice(index).reduce((sum, { minutes }) => sum + minutes, 0)
    console.log(
      `== suite ${index + 1} of ${suites.length}: ${suite.name}; about ${minutesLeft} minutes are left`,
    )
    const startedMs = suite === CORE ? 0 : performance.now()
    await runSuite(steps, suite)
    times.push(
      timeLine((performance.now() - startedMs) / 1000, `${suite.name} (declared: ${suite.minutes * 60} s)`),
    )
  }
  return times
}

function leftOutLines(chosen: readonly Suite[]): string[] {
  const leftOut = KNOWN.filter((suite) => !chosen.includes(suite))
  const byName = leftOut.filter((suite) => suite.byName)
  const touched = leftOut.filter((suite) => !suite.byName && isTouched(suite, KNOWN, history))
  const others = leftOut.filter((suite) => !byName.includes(suite) && !touched.includes(suite))
  const line = (text: string, suites: readonly Suite[]): string[] =>
    suites.length === 0 ? [] : [`${text}: .ci/run ${namesOf(suites)}`]
  return [
    ...line('Left out, although the last commits touch their code', touched),
    ...line('Left out', others),
    ...line('Left out, because they run only by name', byName),
  ]
}

const { positionals, values } = scriptArguments(USAGE, {
  allowPositionals: true,
  options: { list: { type: 'boolean' } },
})
const chosen = suitesNamed(positionals)
if (values.list) {
  console.log(namesOf(chosen))
} else {
  console.log(`== suites: ${namesOf(chosen)}`)
  const report = new Report(root, JSON.parse(readFileSync(join(root, '.ci', 'skips.json'), 'utf8')))
  const steps = new Steps(root, report)
  const suiteTimes = await runSuites(steps, chosen)
  const lines = [
    '== time of each step',
    ...steps.times,
    '== time of each suite',
    ...suiteTimes,
    timeLine(performance.now() / 1000, 'in all'),
    ...report.details(),
    ...leftOutLines(chosen),
    report.summary(),
  ]
  console.log(lines.join('\n'))
  process.exitCode = report.hasFailures ? 1 : 0
}
