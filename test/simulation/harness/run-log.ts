/** The log of a simulation run. It collects the violations, and prints every event if tracing is on. */

import type { Log } from '../../../src/kernel/log.ts'
import { isInternalError } from '../../support/workloads/log-witness.ts'

/** The maximum number of violations to keep. One bug usually causes many violations, and the first few are enough. */
const VIOLATIONS_MAX = 20

export class RunLog {
  readonly violations: string[] = []
  readonly #nowMs: () => number
  readonly #print: ((line: string) => void) | undefined

  constructor(nowMs: () => number, print: ((line: string) => void) | undefined) {
    this.#nowMs = nowMs
    this.#print = print
  }

  /** Whether tracing is on, so that log lines are printed. */
  get isTracing(): boolean {
    return this.#print !== undefined
  }

  say(line: string): void {
    this.#print?.(`${this.#nowMs().toFixed(2).padStart(10)} ${line}`)
  }

  violation(what: string): void {
    if (this.violations.length < VIOLATIONS_MAX)
      this.violations.push(`${this.#nowMs().toFixed(1)} ms: ${what}`)
    this.say(`VIOLATION ${what}`)
  }

  /** Returns the logger for one node. An internal error that the node logs counts as a violation. */
  of(nodeId: string): Log {
    const line =
      (level: string) =>
      (message: string, details?: object): void => {
        if (isInternalError(level, message, details))
          this.violation(`${nodeId} logs: ${message} ${JSON.stringify(details)}`)
        if (this.isTracing)
          this.say(`${nodeId} ${level}: ${message} ${details === undefined ? '' : JSON.stringify(details)}`)
      }
    return { debug: line('debug'), info: line('info'), warn: line('warn'), error: line('error') }
  }
}
