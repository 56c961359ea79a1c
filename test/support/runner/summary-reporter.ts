/**
 * The reporter of `npm test`. It prints the progress, each failure with its error, and the totals. Use
 * `--reporter=default` to list every file.
 */

import { statSync } from 'node:fs'
import { relative } from 'node:path'
import type { Reporter, SerializedError, TestModule, TestSpecification } from 'vitest/node'

/**
 * How often a progress line is printed if the output is not a terminal. On a terminal, one line is updated in place.
 */
const LOG_INTERVAL_MS = 15_000
const CLEAR_LINE = '\r\x1b[K'

export class SummaryReporter implements Reporter {
  #fileCount = 0
  #filesDone = 0
  /**
   * The total size of the test files. Large files run first and take longest, so sizes predict the remaining time
   * better than the file count does.
   */
  #bytes = 0
  #bytesDone = 0
  #passed = 0
  readonly #failures: string[] = []
  readonly #startMs = performance.now()
  #loggedMs = 0

  onTestRunStart(specifications: readonly TestSpecification[]): void {
    this.#fileCount = specifications.length
    for (const { moduleId } of specifications) this.#bytes += statSync(moduleId).size
    print(specifications.length > 0 ? `Running ${this.#fileCount} test files …` : 'No test file matches.')
  }

  onTestModuleEnd(module: TestModule): void {
    const file = relative(process.cwd(), module.moduleId)
    this.#filesDone++
    this.#bytesDone += statSync(module.moduleId).size
    this.#passed += [...module.children.allTests('passed')].length
    this.#reportErrors(file, module.errors())
    for (const suite of module.children.allSuites())
      this.#reportErrors(`${file} > ${suite.fullName}`, suite.errors())
    for (const test of module.children.allTests('failed'))
      this.#reportErrors(`${file} > ${test.fullName}`, test.result().errors ?? [])
    this.#showProgress()
  }

  onTestRunEnd(_: readonly TestModule[], unhandled: readonly SerializedError[]): void {
    this.#reportErrors('an error outside any test', unhandled)
    for (const name of this.#failures) print(`FAIL ${name}`)
    print(`${this.#totals()}, in ${Math.round((performance.now() - this.#startMs) / 1000)} s`)
  }

  #reportErrors(name: string, errors: readonly SerializedError[]): void {
    if (errors.length === 0) return
    this.#failures.push(name)
    print(`FAIL ${name}`)
    for (const error of errors) print(describe(error))
  }

  #showProgress(): void {
    const elapsedMs = performance.now() - this.#startMs
    const leftSeconds = Math.ceil((elapsedMs / 1000) * (this.#bytes / this.#bytesDone - 1))
    const line = `${this.#filesDone} of ${this.#fileCount} files: ${this.#totals()}, about ${leftSeconds} s left`
    if (process.stdout.isTTY) process.stdout.write(CLEAR_LINE + line)
    else if (elapsedMs - this.#loggedMs >= LOG_INTERVAL_MS) {
      this.#loggedMs = elapsedMs
      print(line)
    }
  }

  #totals(): string {
    return `${this.#passed} passed, ${this.#failures.length} failed`
  }
}

function describe({ message, stacks = [], cause, diff }: SerializedError): string {
  const frames = stacks.map(({ file, line }) => `    at ${relative(process.cwd(), file)}:${line}`)
  return [message, diff, ...frames, cause && `Caused by: ${describe(cause)}`].filter(Boolean).join('\n')
}

function print(text: string): void {
  process.stdout.write(`${process.stdout.isTTY ? CLEAR_LINE : ''}${text}\n`)
}
