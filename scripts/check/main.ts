/**
 * `npm run check` runs all static checks, two steps at a time. Every step runs even after a failure, and the exit code
 * is 1 if any step failed. `npm run check -- types layers` runs only the named steps.
 */

import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { findTests, membershipProblems } from '../ci/membership.ts'
import { CORE, SUITES } from '../ci/suites.ts'
import { docProblems } from './docs.ts'
import { checkLayers, layerProblems } from './layers.ts'
import { licenceProblems } from './licences.ts'
import { releaseProblems } from './release.ts'
import { askForVulnerabilities } from './vulnerabilities.ts'

interface Step {
  readonly name: string
  readonly what: string
  /** Runs the check, and returns the problems that it found. */
  run(): readonly string[] | Promise<readonly string[]>
}

const root: string = resolve(import.meta.dirname, '../..')

/** The arguments that make tsc emit declarations, because some errors appear only then. The output is discarded. */
const DECLARATIONS = [
  '--noEmit',
  'false',
  '--emitDeclarationOnly',
  '--outDir',
  'node_modules/.cache/declarations',
]

/** Runs a script from node_modules. If the script fails, its output is returned as the problem. */
function runTool(script: string, ...args: string[]): Promise<string[]> {
  const path = join(root, 'node_modules', script)
  return new Promise((resolve) => {
    execFile(process.execPath, [path, ...args], { cwd: root, maxBuffer: 1 << 26 }, (error, stdout, stderr) =>
      resolve(error === null ? [] : [`${stdout}${stderr}`.trim() || error.message]),
    )
  })
}

const steps: readonly Step[] = [
  {
    name: 'lint',
    what: 'format and lint rules (biome; `npm run format` mends most)',
    run: () => runTool('@biomejs/biome/bin/biome', 'check', '--error-on-warnings', '.'),
  },
  {
    name: 'types',
    what: 'types (tsc)',
    run: async () => [
      ...(await runTool('typescript/bin/tsc', '-p', '.', ...DECLARATIONS)),
      ...(await runTool('typescript/bin/tsc', '-p', 'src/dashboard')),
    ],
  },
  {
    name: 'layers',
    what: 'which layer imports which (dependency-cruiser)',
    run: () => layerProblems(checkLayers(root)),
  },
  { name: 'dead', what: 'unused files, exports and packages (knip)', run: () => runTool('knip/bin/knip.js') },
  {
    name: 'suites',
    what: 'each test belongs to one suite of .ci/run',
    run: () => membershipProblems(findTests(root), [CORE, ...SUITES]),
  },
  {
    name: 'release',
    what: 'the protocol, the feature level and the formats are those of this version',
    run: () => releaseProblems((path) => readFileSync(join(root, path), 'utf8')),
  },
  {
    name: 'licences',
    what: 'licences of all packages',
    run: () => licenceProblems(root),
  },
  {
    name: 'vulnerabilities',
    what: 'known vulnerabilities of the packages that users install (npm audit)',
    run: () => {
      const { problems, notice } = askForVulnerabilities(root)
      if (notice !== undefined) console.error(`  ${notice}`)
      return problems
    },
  },
  {
    name: 'docs',
    what: 'documents and the types of the admin calls (`npm run docs` writes the generated ones)',
    run: () => docProblems(root),
  },
]

const asked: readonly string[] = process.argv.slice(2)
const unknown = asked.filter((name) => !steps.some((step) => step.name === name))
if (unknown.length > 0) {
  console.error(`unknown: ${unknown.join(', ')}; the steps are ${steps.map(({ name }) => name).join(', ')}`)
  process.exit(1)
}

const failed: string[] = []
const waiting = steps.filter(({ name }) => asked.length === 0 || asked.includes(name))
async function work(): Promise<void> {
  for (let step = waiting.shift(); step !== undefined; step = waiting.shift()) {
    console.error(`check ${step.name}: ${step.what}`)
    const problems = await step.run()
    if (problems.length === 0) continue
    failed.push(step.name)
    console.error([`check ${step.name} failed:`, ...problems].join('\n  '))
  }
}
await Promise.all([work(), work()])
console.error(failed.length === 0 ? 'check: all good' : `check: failed in ${failed.join(', ')}`)
process.exitCode = failed.length === 0 ? 0 : 1
