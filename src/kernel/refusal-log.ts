/**
 * Logs what a node refuses at its limits. The first refusal for a reason is logged at once, and its repetitions are
 * summed up in one line a minute.
 *
 * Invariants:
 * - Each refusal is in the `count` of exactly one line.
 * - Callers can influence the reasons, so their number is bounded for each subject and code. Invalid requests therefore
 *   cannot hide an overload.
 * - Quoted text in a reason is left out, because it may be a key.
 */

import type { Clock } from './clock.ts'
import type { Log } from './log.ts'

/** An operation arrives on a client stream. A gRPC call is a unary call, Subscribe or Watch. */
type RefusalSubject =
  | 'a connection'
  | 'a client stream'
  | 'a stream of a peer'
  | 'an operation'
  | 'a gRPC call'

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
  /** The refusals since `loggedMs`. */
  count: number
  loggedMs: number
}

const INTERVAL_MS = 60_000
const REASONS_MAX = 16
const REASON_LENGTH_MAX = 400
/** Calls also fail for reasons other than limits, as in each failover. */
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
  /** The recent lines by subject and code, and then by the reason without its numbers. */
  readonly #lines = new Map<string, Map<string, Line>>()

  constructor(log: Log, clock: Clock) {
    this.#log = log
    this.#clock = clock
  }

  /** Ignores errors that no limit causes. */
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

  /** Logs the repetitions of the lines that are at least `ageMs` old, and forgets those that have none. */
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
