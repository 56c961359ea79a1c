/**
 * `npm test`: prepares the checkout, then runs the tests. Arguments are passed to vitest (`npm test --
 * test/unit/kernel`, `npm test -- --project simulation`).
 */

import { spawnSync } from 'node:child_process'
import path from 'node:path'
import { prepare, root, runScript } from './prepare.mjs'

const PROJECTS = ['unit', 'cluster', 'contract', 'simulation', 'integration', 'acceptance']

/** Runs vitest once and returns its exit code. */
function runTests(projects, args) {
  const vitest = path.join(root, 'node_modules', 'vitest', 'vitest.mjs')
  const selection = projects.flatMap((project) => ['--project', project])
  const result = spawnSync(process.execPath, [vitest, 'run', ...selection, ...args], {
    cwd: root,
    stdio: 'inherit',
  })
  return result.status ?? 1
}

/** Prepares the checkout, and runs the tests that the command-line arguments select. */
export function prepareAndTest() {
  prepare()
  const args = process.argv.slice(2)
  const chosen = args.some((arg) => arg === '--project' || arg.startsWith('--project='))
  // Slow tests are skipped by default, unless the user names specific files or projects.
  if (!chosen && args.every((arg) => arg.startsWith('-'))) process.env.RINGCACHE_TESTS ??= 'fast'
  process.exitCode = runTests(chosen ? [] : PROJECTS, args)
}

if (
  process.argv[1] !== undefined &&
  path.resolve(process.argv[1]) === path.join(root, 'scripts', 'test.mjs')
) {
  runScript(prepareAndTest)
}
