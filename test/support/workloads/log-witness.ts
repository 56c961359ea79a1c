/** A logger that records the log lines that indicate a bug. */

import type { Log } from '../../../src/kernel/log.ts'

/** Matches the logged errors that are expected when disks and networks fail. */
const EXPECTED_ERRORS =
  /cannot be written|could not be stored|cannot continue.*(disk|failed|code":"(?!INTERNAL))|process dead|was removed|not saved|no (HELLO|handshake) within/

/**
 * Returns whether a log line indicates a bug, given that nodes, disks and connections may fail but never send corrupt
 * data.
 */
export function isInternalError(level: string, message: string, fields: object | undefined): boolean {
  if (level === 'debug' || level === 'info') return false
  const line = message + JSON.stringify(fields)
  return (
    (level === 'error' || /please report|"(INTERNAL|PROTOCOL_ERROR)"/.test(line)) &&
    !EXPECTED_ERRORS.test(line)
  )
}

export class LogWitness {
  /** The logged lines that indicate a bug: lines at level error, and lines with the code INTERNAL. */
  readonly bugs: string[] = []
  readonly log: Log = {
    debug: (message, fields) => this.#line('debug', message, fields),
    info: (message, fields) => this.#line('info', message, fields),
    warn: (message, fields) => this.#line('warn', message, fields),
    error: (message, fields) => this.#line('error', message, fields),
  }

  #line(level: string, message: string, fields: object | undefined): void {
    const code = fields !== undefined && 'code' in fields ? fields.code : undefined
    if (level !== 'error' && code !== 'INTERNAL') return
    const cause = fields !== undefined && 'error' in fields ? fields.error : undefined
    const text =
      cause instanceof Error ? `${cause.message} ${String((cause.cause as Error | undefined)?.stack)}` : ''
    if (this.bugs.length < 20) this.bugs.push(`${level}: ${message} ${JSON.stringify(fields)} ${text}`)
  }
}
