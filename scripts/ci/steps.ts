/** Runs the steps of `.ci/run` as processes, and adds their results to the report. */

import { spawn } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { type Report, timeLine } from './report.ts'

export class Steps {
  /** A report line with the duration of each finished step. */
  readonly times: string[] = []
  readonly #root: string
  readonly #report: Report
  /**
   * The folder for Vitest's JSON reports, which contain the duration of every test. The reports are kept until the next
   * run.
   */
  readonly #folder: string

  constructor(root: string, report: Report) {
    this.#root = root
    this.#report = report
    this.#folder = join(root, '.ringcache', 'reports')
    rmSync(this.#folder, { recursive: true, force: true })
    mkdirSync(this.#folder, { recursive: true })
  }

  /** Runs a command, which counts as one result in the report. @returns its standard output, if it succeeded. */
  async command(name: string, command: readonly string[]): Promise<string | undefined> {
    const { isPassed, output } = await this.#run(name, command)
    this.#report.addStep(name, isPassed)
    return isPassed ? output : undefined
  }

  /** Runs either the fast tests of `npm test` or the slow tests that it omits. */
  quickTests(name: string, selection: 'fast' | 'slow'): Promise<void> {
    return this.#tests(name, 'quick', [], { RINGCACHE_TESTS: selection })
  }

  fullTests(name: string, files: readonly string[]): Promise<void> {
    // The paths are made absolute, because Vitest treats a relative path as a substring filter that other files may
    // match too.
    return this.#tests(name, 'full', ['--project=*', ...files.map((file) => join(this.#root, file))])
  }

  async packages(name: string, cases: readonly string[]): Promise<void> {
    const { isPassed, output } = await this.#run(name, npmRun('test:packages', ...cases))
    this.#report.addPackages(name, isPassed, output)
  }

  async #tests(name: string, size: 'quick' | 'full', args: string[], env?: NodeJS.ProcessEnv): Promise<void> {
    const file = join(this.#folder, `${name.replace(/\W+/g, '-')}.json`)
    const reporters = ['--reporter=default', '--reporter=json', `--outputFile.json=${file}`]
    const command = npmRun(size === 'full' ? 'test:full' : 'test', ...args, ...reporters)
    const { isPassed } = await this.#run(name, command, env)
    const results = existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : undefined
    this.#report.addTests(name, isPassed, results, size)
  }

  async #run(
    name: string,
    [program = '', ...args]: readonly string[],
    env?: NodeJS.ProcessEnv,
  ): Promise<{ isPassed: boolean; output: string }> {
    console.log(`== ${name}`)
    const startedMs = performance.now()
    const child = spawn(program, args, {
      cwd: this.#root,
      env: { ...process.env, ...env },
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    let output = ''
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      output += text
      process.stdout.write(text)
    })
    child.on('error', (error) => console.error(`${program} could not be started: ${error.message}`))
    const code = await new Promise((resolve) => child.on('close', resolve))
    this.times.push(timeLine((performance.now() - startedMs) / 1000, name))
    return { isPassed: code === 0, output }
  }
}

export function npmRun(script: string, ...args: string[]): string[] {
  return ['npm', 'run', '--silent', script, '--', ...args]
}
