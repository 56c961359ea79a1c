/**
 * Runs a Node.js process under callgrind, and counts the instructions of its main thread. That leaves out V8's
 * compilers, which run on other threads. Timers are left out too.
 */

import { type ChildProcess, execFile } from 'node:child_process'
import { copyFileSync, readFileSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import { Launched } from '../../test/harness/processes.ts'
import { instructionsByFunction } from './callgrind-file.ts'

const CALLGRIND = [
  ...[
    '--quiet',
    '--tool=callgrind',
    '--instr-atstart=no',
    '--smc-check=all-non-file',
    '--separate-threads=yes',
  ],
  ...['--toggle-collect=node::Environment::RunTimers*', '--collect-atstart=yes'],
]
/** The first two flags give names to compiled functions and to V8's builtins. */
const NODE = ['--perf-basic-prof', '--no-short-builtin-calls', '--hash-seed=1', '--min-semi-space-size=16']
/** With V8's own thresholds, some functions would need a warm-up of many minutes to reach their final code. */
const OPTIMIZE_SOON = '--invocation-count-for-turbofan=1000'
const SLOW_CLOCK = `--import=${new URL('./slow-clock.mjs', import.meta.url)}`

export class CountedProcess implements AsyncDisposable {
  readonly #process: Launched
  readonly #folder: string
  #dumpCount = 0

  constructor(args: readonly string[], folder: string) {
    this.#folder = folder
    this.#process = new Launched(
      'valgrind',
      [...CALLGRIND, process.execPath, ...NODE, OPTIMIZE_SOON, SLOW_CLOCK, ...args],
      {
        cwd: folder,
        stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      },
    )
  }

  get child(): ChildProcess {
    return this.#process.child
  }

  slowClock(): void {
    this.child.send('slow the clock')
  }

  /** The process runs several times as fast until this is called. */
  instrument(): Promise<void> {
    return this.#control('--instr=on')
  }

  /** Returns the instructions of each function since the previous call. */
  async takeCounts(): Promise<Map<string, number>> {
    await this.#control('--dump')
    const file = join(this.#folder, `callgrind.out.${this.child.pid}.${++this.#dumpCount}-01`)
    return instructionsByFunction(readFileSync(file, 'utf8'), readFileSync(this.#namesFile, 'utf8'))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#process.stop(0)
    copyFileSync(this.#namesFile, join(this.#folder, basename(this.#namesFile)))
    rmSync(this.#namesFile)
  }

  get #namesFile(): string {
    return `/tmp/perf-${this.child.pid}.map`
  }

  async #control(option: string): Promise<void> {
    await promisify(execFile)('callgrind_control', [option, String(this.child.pid)])
  }
}
