/**
 * One project per kind of test. `npm test` runs a part of them (test/support/runner/test-size.ts), and never `services`, which needs
 * servers of other makes. The tests of the benchmarks are in bench/test, in folders of the same names.
 *
 * Tests that only compute (unit, cluster, simulation) run first. Those that need the machine to answer in real time follow (contract,
 * integration, acceptance). Their files run side by side, so each has ports of its own.
 */

import { availableParallelism } from 'node:os'
import { posix } from 'node:path'
import { defineConfig, type ViteUserConfig } from 'vitest/config'
import { WAIT_MS_MAX } from './test/support/runner/patience.ts'
import { SummaryReporter } from './test/support/runner/summary-reporter.ts'
import {
  FAST_FILES,
  FULL_ONLY_FILES,
  isFull,
  QUICK_FILES,
  SLOW_FILES,
  selection,
} from './test/support/runner/test-size.ts'

interface Kind {
  readonly name: string
  /** Kinds with a higher number wait for those with a lower one. */
  readonly groupOrder: number
  /** Test files of a group that run at a time. */
  readonly maxWorkers: number
  /** Whether each file has a process of its own; else those of a worker share it, and load every module once. */
  readonly isolate: boolean
}

/** Vitest's own default leaves one core idle. */
const cores = availableParallelism()

const kinds: readonly Kind[] = [
  { name: 'unit', groupOrder: 0, maxWorkers: cores, isolate: false },
  { name: 'cluster', groupOrder: 0, maxWorkers: cores, isolate: false },
  { name: 'simulation', groupOrder: 0, maxWorkers: cores, isolate: false },
  // They wait more than they compute.
  { name: 'contract', groupOrder: 1, maxWorkers: cores + 1, isolate: true },
  { name: 'integration', groupOrder: 1, maxWorkers: cores + 1, isolate: true },
  { name: 'acceptance', groupOrder: 1, maxWorkers: cores + 1, isolate: false },
  { name: 'services', groupOrder: 2, maxWorkers: 2, isolate: true },
]

/** Ends a test that hangs. It says nothing about speed: a slow and busy machine stays far below it. */
const TEST_MS_MAX = isFull ? 1_200_000 : 600_000

/** Tests that only compute keep all cores busy. Fewer collections, without helper threads, save an eighth of their time. */
const THRIFTY_GC = ['--single-threaded-gc', '--min-semi-space-size=32', '--max-semi-space-size=32']

const SETUP = ['property-seed', 'byte-equality', 'event-loop-delay', 'worker-stop']

const CLIENT_PACKAGE_HOOKS = new URL('test/support/runner/client-package-hooks.ts', import.meta.url).href

function filesOf(kind: string): { include: string[]; exclude: string[] } {
  const listed = (files: readonly string[]): string[] =>
    files.filter((file) => file.startsWith(kind)).map((file) => posix.join('test', file))
  const all = [`test/${kind}/**/*.test.ts`, `bench/test/${kind}/**/*.test.ts`]
  if (isFull) return { include: all, exclude: [] }
  const include = kind === 'contract' || kind === 'integration' ? listed(QUICK_FILES) : all
  const exclude = listed(FULL_ONLY_FILES)
  if (selection === 'quick') return { include, exclude }
  // Each kind lists its exceptions, so every file is either fast or slow.
  const isMostlySlow = kind === 'simulation' || kind === 'integration'
  const exceptions = listed(isMostlySlow ? FAST_FILES : SLOW_FILES)
  return isMostlySlow === (selection === 'fast')
    ? { include: exceptions, exclude }
    : { include, exclude: [...exclude, ...exceptions] }
}

const config: ViteUserConfig = defineConfig({
  test: {
    ...(selection === 'fast' && { reporters: [new SummaryReporter()] }),
    projects: kinds.map(({ name, groupOrder, maxWorkers, isolate }) => ({
      test: {
        name,
        ...filesOf(name),
        environment: 'node',
        // Also between tests, when a look-up of the AWS SDK may still be running.
        env: { AWS_EC2_METADATA_DISABLED: 'true' },
        setupFiles: SETUP.map((name) => `test/support/runner/${name}.ts`),
        pool: 'forks',
        // Node.js loads the modules itself, which takes less time than Vite. `vi.mock` is not available.
        execArgv: [
          // Several tests provoke these warnings, which would interrupt the summary.
          ...(selection === 'fast' ? ['--disable-warning=CacheWarning'] : []),
          ...(groupOrder === 0 ? THRIFTY_GC : []),
          ...(process.env['RINGCACHE_CLIENT_PACKAGE'] ? ['--import', CLIENT_PACKAGE_HOOKS] : []),
        ],
        experimental: { viteModuleRunner: false, nodeLoader: false },
        testTimeout: TEST_MS_MAX,
        hookTimeout: TEST_MS_MAX,
        expect: { poll: { timeout: WAIT_MS_MAX, interval: 20 } },
        sequence: { groupOrder },
        maxWorkers,
        isolate,
      },
    })),
  },
})

export default config
