/**
 * Logs the requests that a node refuses because of its limits. The first refusal for a given reason is logged
 * immediately, and repetitions are summarized in one line per minute.
 *
 * Invariants:
 * - Each refusal is included in the `count` of exactly one line.
 * - The number of distinct reasons is bounded per subject and error code, because callers can influence the reasons.
 *   Invalid requests therefore cannot hide an overload.
 * - Quoted text is removed from a reason, because it may be a key.
 */

import type { Clock } from './clock.ts'
import type { Log } from './log.ts'

/**
 * The kind of request that was refused. `an operation` means a request on a client stream. `a gRPC call` means a unary
 * call, a Subscribe call or a Watch call.
 */
type RefusalSubject =
  'a connection' | 'a client stream' | 'a stream of a peer' | 'an operation' | 'a gRPC call'

export interface Refusal {
  readonly code: string
  readonly message: string
}

export type ReportRefusal = (subject: RefusalSubject, refusal: Refusal, remoteAddress: string) => void

interface Line {
  readonly subject: RefusalSubject
  readonly code: string
  reason: string
  remoteAddress: string
  /** The number of refusals since `loggedMs`. */
  count: number
  loggedMs: number
}

const INTERVAL_MS = 60_000
const REASONS_MAX = 16
const REASON_LENGTH_MAX = 400
/**
 * The error codes with which a node refuses requests that exceed its limits. Other errors are not logged here, because
 * they are normal during a failover.
 */
const LIMIT_CODES: ReadonlySet<string> = new Set([
  'OVERLOADED',
  'KEY_TOO_LARGE',
  'VALUE_TOO_LARGE',
  'INVALID_ARGUMENT',
  'PROTOCOL_ERROR',
])
const QUOTED = /".*"|".*/s

export function isLimitCode(code: string): boolean {
  return LIMIT_CODES.has(code)
}

export class RefusalLog {
  readonly #log: Log
  readonly #clock: Clock
  /** The recent log lines, indexed first by subject and code, and then by the reason with its digits removed. */
  readonly #lines = new Map<string, Map<string, Line>>()

  constructor(log: Log, clock: Clock) {
    this.#log = log
    this.#clock = clock
  }

  /** Logs or counts a refusal. Errors that are not caused by a limit are ignored. */
  readonly report: ReportRefusal = (subject, { code, message }, remoteAddress) => {
    if (!isLimitCode(code)) return
    const reason = message.replace(QUOTED, '"…"').slice(0, REASON_LENGTH_MAX)
    const lines = this.#lines.get(subject + code) ?? new Map<string, Line>()
    const pattern = reason.replaceAll(/\d+/g, '')
    const key = lines.has(pattern) || lines.size < REASONS_MAX ? pattern : ''
    const line = lines.get(key)
    if (line === undefined) {
      const first = { subject, code, reason, remoteAddress, count: 1, loggedMs: 0 }
      this.#lines.set(subject + code, lines.set(key, first))
      this.#write(first)
    } else Object.assign(line, { reason, remoteAddress, count: line.count + 1 })
  }

  /**
   * Writes a summary line for each refusal that was last logged at least `ageMs` ago. The line says how often the
   * refusal has recurred. A refusal that has not recurred is forgotten instead.
   */
  flush(ageMs: number = INTERVAL_MS): void {
    for (const lines of this.#lines.values())
      for (const [key, line] of lines) {
        if (this.#clock.monotonicMs() - line.loggedMs < ageMs) continue
        if (line.count === 0) lines.delete(key)
        else this.#write(line)
      }
  }

  #write(line: Line): void {
    const { subject, code, reason, remoteAddress, count } = line
    this.#log.warn(`${subject} was refused`, { code, reason, remoteAddress, count })
    line.count = 0
    line.loggedMs = this.#clock.monotonicMs()
  }
}
