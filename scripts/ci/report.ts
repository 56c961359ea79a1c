/** Collects the results of `.ci/run`. Each test counts as one result, and so does each step that runs no tests. */

import { relative } from 'node:path'

const SLOWEST_FILES = 12

/** An entry of .ci/skips.json, which lists the tests that may be skipped. */
export interface AllowedSkip {
  readonly file: string
  /** A substring of the test's full name. */
  readonly test: string
  readonly reason: string
}

/** The fields of Vitest's JSON report that this module uses. */
export interface TestReport {
  readonly testResults: readonly {
    readonly name: string
    readonly message: string
    readonly status: string
    readonly startTime: number
    readonly endTime: number
    readonly assertionResults: readonly {
      readonly status: string
      readonly fullName: string
      readonly failureMessages: readonly string[]
    }[]
  }[]
}

export class Report {
  readonly #root: string
  readonly #allowedSkips: readonly AllowedSkip[]
  readonly #failures: string[] = []
  readonly #skipReasons = new Set<string>()
  readonly #fileTimes: { readonly file: string; readonly seconds: number }[] = []
  #passedCount = 0

  constructor(root: string, allowedSkips: readonly AllowedSkip[]) {
    this.#root = root
    this.#allowedSkips = allowedSkips
  }

  get hasFailures(): boolean {
    return this.#failures.length > 0
  }

  addStep(name: string, isPassed: boolean): void {
    if (isPassed) this.#passedCount++
    else this.#failures.push(`${name}: the step failed; its output is above`)
  }

  /**
   * Adds the results of a Vitest run. In a `full` run, a skipped test counts as failed unless .ci/skips.json lists it,
   * so that a missing server does not go unnoticed.
   */
  addTests(name: string, isPassed: boolean, report: TestReport | undefined, size: 'quick' | 'full'): void {
    const failedBefore = this.#failures.length
    for (const result of report?.testResults ?? []) {
      const file = relative(this.#root, result.name)
      this.#fileTimes.push({ file, seconds: (result.endTime - result.startTime) / 1000 })
      // If a file failed to load or one of its hooks failed, no single test has failed, so the file itself is listed as
      // a failure.
      if (result.status === 'failed' && result.assertionResults.every(({ status }) => status !== 'failed'))
        this.#failures.push(`${file}: ${shortened(result.message)}`)
      for (const { status, fullName, failureMessages } of result.assertionResults) {
        if (status === 'passed') this.#passedCount++
        else if (status === 'failed')
          this.#failures.push(`${file} > ${fullName}: ${failureMessages.map(shortened).join('\n')}`)
        else if (size === 'full' && result.status !== 'failed') this.#addSkip(file, fullName)
      }
    }
    if ((!isPassed || report === undefined) && this.#failures.length === failedBefore)
      this.addStep(name, false)
  }

  /** Adds the results from the output of `npm run test:packages`, which prints a line per test case. */
  addPackages(name: string, isPassed: boolean, output: string): void {
    this.#passedCount += output.match(/^ok /gm)?.length ?? 0
    const failed = output.match(/^FAILED .*(\n {2,}.*)*/gm) ?? []
    for (const block of failed) {
      const [title, ...lines] = block.split('\n')
      const firstFailure = lines.findIndex((line) => line.includes('✖'))
      this.#failures.push(
        `${title}\n${shortened(lines.slice(firstFailure < 0 ? -6 : firstFailure).join('\n'))}`,
      )
    }
    if (!isPassed && failed.length === 0) this.addStep(name, false)
  }

  /**
   * Returns report lines for the slowest files, the skipped tests and the failures. Failures are repeated here, because
   * often only the end of a log is kept.
   */
  details(): string[] {
    const slowest = this.#fileTimes.toSorted((a, b) => b.seconds - a.seconds).slice(0, SLOWEST_FILES)
    return [
      '== slowest test files',
      ...slowest.map(({ file, seconds }) => timeLine(seconds, file)),
      ...this.#skipReasons,
      ...this.#failures.map((failure) => `FAIL ${failure}`),
    ]
  }

  summary(): string {
    return `${this.#passedCount} passed, ${this.#failures.length} failed`
  }

  #addSkip(file: string, name: string): void {
    const allowed = this.#allowedSkips.find((skip) => skip.file === file && name.includes(skip.test))
    if (allowed !== undefined) this.#skipReasons.add(`skipped in ${file}: ${allowed.reason}`)
    else this.#failures.push(`${file} > ${name}: skipped; make it run, or give the reason in .ci/skips.json`)
  }
}

export function timeLine(seconds: number, what: string): string {
  return `${String(Math.round(seconds)).padStart(6)} s  ${what}`
}

/**
 * Shortens a failure message. Each line is truncated separately, so that a long counterexample does not crowd out the
 * cause that follows it.
 */
function shortened(message: string): string {
  const lines = message.split('\n').filter((line) => line.trim() !== '' && !/^\s+at /.test(line))
  return lines
    .slice(0, 6)
    .map((line) => line.slice(0, 300))
    .join('\n')
}
