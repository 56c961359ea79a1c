/**
 * Wraps a logger so that its failures cannot crash the node. If the logger throws or rejects, the line counts as
 * dropped.
 */

import type { Log } from '../kernel/log.ts'

type Line = Parameters<Log['info']>

export class GuardedLog implements Log {
  readonly #log: Log
  readonly #dropped: (lines: number) => void

  constructor(log: Log, dropped: (lines: number) => void) {
    this.#log = log
    this.#dropped = dropped
  }

  debug(...line: Line): void {
    this.#write('debug', line)
  }

  info(...line: Line): void {
    this.#write('info', line)
  }

  warn(...line: Line): void {
    this.#write('warn', line)
  }

  error(...line: Line): void {
    this.#write('error', line)
  }

  #write(level: keyof Log, line: Line): void {
    try {
      const result: unknown = this.#log[level](...line)
      // An application's logger may be async, so a rejection also counts as a dropped line.
      if (result instanceof Promise) result.catch(() => this.#dropped(1))
    } catch {
      this.#dropped(1)
    }
  }
}
