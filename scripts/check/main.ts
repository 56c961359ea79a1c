/**
 * `npm run check`: all static checks. Every step runs, even if an earlier one failed; the exit code is 1 if any failed.
 * `npm run check -- types layers` runs only those.
 */

import { spawnSync } from 'node:child_process'
import { join, resolve } from 'node:path'
import { findTests, membershipProblems } from '../ci/membership.ts'
import { CORE, SUITES } from '../ci/suites.ts'
import { docProblems } from './docs.ts'
import { checkLayers, layerProblems } from './layers.ts'
import { licenceProblems } from './licences.ts'
import { lockfileProblems } from './lockfile.ts'
import { askForVulnerabilities } from './vulnerabilities.ts'

interface Step {
  readonly name: string
  readonly what: string
  /** Runs the step and prints the problems. Returns whether there were none. */
  run(): boolean
}

const root: string = resolve(import.meta.dirname, '../..')

/** Also generates declarations, because some of their errors are only found then. The output is discarded. */
const DECLARATIONS = [
  '--noEmit',
  'false',
  '--emitDeclarationOnly',
  '--outDir',
  'node_modules/.cache/declarations',
]

/** Runs a tool of node_modules by its script, with its output passed through. */
function tool(script: string, ...args: string[]): boolean {
  const path = join(root, 'node_modules', script)
  return spawnSync(process.execPath, [path, ...args], { cwd: root, stdio: 'inherit' }).status === 0
}

function report(problems: readonly string[]): boolean {
  for (const problem of problems) console.error(`  ${problem}`)
  return problems.length === 0
}

const steps: readonly Step[] = [
  {
    name: 'lint',
    what: 'format and lint rules (biome; `npm run format` mends most)',
    run: () => tool('@biomejs/biome/bin/biome', 'check', '--error-on-warnings', '.'),
  },
  {
    name: 'types',
    what: 'types (tsc)',
    run: () =>
      [
        tool('typescript/bin/tsc', '-p', '.', ...DECLARATIONS),
        tool('typescript/bin/tsc', '-p', 'src/dashboard'),
      ].every(Boolean),
  },
  {
    name: 'layers',
    what: 'which layer imports which (dependency-cruiser)',
    run: () => report(layerProblems(checkLayers(root))),
  },
  { name: 'dead', what: 'unused files, exports and packages (knip)', run: () => tool('knip/bin/knip.js') },
  {
    name: 'suites',
    what: 'each test belongs to one suite of .ci/run',
    run: () => report(membershipProblems(findTests(root), [CORE, ...SUITES])),
  },
  {
    name: 'lockfile',
    what: 'package-lock.json names every package, those of other platforms too',
    run: () => report(lockfileProblems(root)),
  },
  {
    name: 'licences',
    what: 'licences of all packages',
    run: () => report(licenceProblems(root)),
  },
  {
    name: 'vulnerabilities',
    what: 'known vulnerabilities of the packages that users install (npm audit)',
    run: () => {
      const { problems, notice } = askForVulnerabilities(root)
      if (notice !== undefined) console.error(`  ${notice}`)
      return report(problems)
    },
  },
  {
    name: 'docs',
    what: 'documents and the types of the admin calls (`npm run docs` writes the generated ones)',
    run: () => report(docProblems(root)),
  },
]

const asked: readonly string[] = process.argv.slice(2)
const unknown = asked.filter((name) => !steps.some((step) => step.name === name))
if (unknown.length > 0) {
  console.error(`unknown: ${unknown.join(', ')}; the steps are ${steps.map(({ name }) => name).join(', ')}`)
  process.exit(1)
}

const failed: string[] = []
for (const step of steps) {
  if (asked.length > 0 && !asked.includes(step.name)) continue
  console.error(`check ${step.name}: ${step.what}`)
  if (!step.run()) failed.push(step.name)
}
console.error(failed.length === 0 ? 'check: all good' : `check: failed in ${failed.join(', ')}`)
process.exitCode = failed.length === 0 ? 0 : 1
