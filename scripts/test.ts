/**
 * `npm test` prepares the checkout, and then runs the tests. Arguments are passed to Vitest (`npm test --
 * test/unit/kernel`, `npm test -- --project simulation`). `npm run test:full` adds `--full`, which runs the tests at
 * full size, plus those that `npm test` skips (test/support/runner/test-size.ts).
 */

import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { root } from './manifest.ts'
import { prepare, runScript } from './prepare.ts'

const PROJECTS = ['unit', 'cluster', 'contract', 'simulation', 'integration', 'acceptance']

await runScript(prepare)
const env = { ...process.env }
const args = process.argv.slice(2).filter((arg) => arg !== '--full')
const namesProjects = args.some((arg) => arg === '--project' || arg.startsWith('--project='))
if (process.argv.includes('--full')) env['RINGCACHE_TESTS'] = 'full'
// Slow tests are skipped by default, unless the user names specific files or projects.
if (!namesProjects && args.every((arg) => arg.startsWith('-'))) env['RINGCACHE_TESTS'] ??= 'fast'

// The cache saves each process a second of stripping types and compiling, but it makes coverage imprecise.
using cache = mkdtempDisposableSync(path.join(tmpdir(), 'ringcache-compiled-'))
if (env['NODE_V8_COVERAGE'] === undefined) env['NODE_COMPILE_CACHE'] ??= cache.path

const projects = namesProjects ? [] : PROJECTS.flatMap((project) => ['--project', project])
const vitest = ['node_modules/vitest/vitest.mjs', 'run', ...projects, ...args]
process.exitCode = spawnSync(process.execPath, vitest, { cwd: root, env, stdio: 'inherit' }).status ?? 1
