/**
 * Summarizes events that clients and unauthenticated callers can cause as often as they like, mainly refused requests.
 * These events could otherwise push everything else out of the audit log.
 *
 * Events with the same action, caller, host and details form a *series*. Cache keys and error texts are ignored in this
 * comparison. The first event of a series is recorded at once, and for successful actions the first DONE_MAX events
 * are. Further events are only counted. The count is recorded after a minute, and then every 15 minutes.
 *
 * The number of series is limited. If a host has too many series, its further events share one catch-all series. If
 * there are too many hosts, further events share one catch-all series per action. A series lasts at least an hour, so
 * callers can cause at most (SERIES_MAX + number of actions) × 6 entries per hour, plus the successful actions that are
 * recorded in full.
 */

import type { Clock } from '../kernel/clock.ts'
import type { AuditEntry } from './audit.ts'

const SERIES_MAX = 128
const SERIES_PER_HOST_MAX = 8
const MINUTE_MS = 60_000
const FIRST_MS = MINUTE_MS
const NEXT_MS = 15 * MINUTE_MS
const SERIES_MS = 60 * MINUTE_MS

const DONE_MAX = 20

/** The detail fields that are ignored when entries are compared, because they vary between repetitions. */
const VARIABLE: readonly string[] = ['key', 'reason', 'operations', 'failures']

interface Series {
  /** The fields that all repetitions of this audit entry have in common. */
  readonly entry: AuditEntry
  readonly host: string
  readonly endsMs: number
  dueMs: number
  /** How many more repeats get an audit entry of their own. After that, repeats are only counted. */
  left: number
  count: number
  /** `sinceMs` and `lastMs` are the wall-clock times of the first and last repetition since the previous summary. */
  sinceMs: number
  lastMs: number
}

export class AuditRepeats {
  readonly #clock: Clock
  readonly #series = new Map<string, Series>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isEmpty(): boolean {
    return this.#series.size === 0
  }

  /** Returns true if the entry should be recorded now. Otherwise, counts the entry for a later summary. */
  shouldRecord(entry: AuditEntry): boolean {
    const { action, outcome, caller, details } = entry
    const host = hostOf(entry.address)
    const same = Object.entries(details ?? {}).filter(([name]) => !VARIABLE.includes(name))
    const address = host === '' ? {} : { address: host }
    const candidates: readonly (readonly [string, AuditEntry, boolean])[] = [
      [
        JSON.stringify([action, host, caller?.name, caller?.credential, same]),
        { ...entry, ...address, details: Object.fromEntries(same) },
        this.#series.size < SERIES_MAX && this.#countOf(host) < SERIES_PER_HOST_MAX,
      ],
      [
        JSON.stringify([action, host]),
        { action, outcome, ...address, details: { various: true } },
        this.#series.size < SERIES_MAX,
      ],
      [action, { action, outcome, details: { various: true } }, true],
    ]
    const known = candidates.find(([key]) => this.#series.has(key))
    if (known !== undefined) {
      const series = this.#series.get(known[0]) as Series
      if (series.left > 0) {
        series.left--
        return true
      }
      this.#count(series, Number(details?.['operations'] ?? details?.['failures'] ?? 1))
      return false
    }
    const [key, common] = candidates.find(([, , hasRoom]) => hasRoom) as (typeof candidates)[number]
    const nowMs = this.#clock.monotonicMs()
    const left = outcome === 'done' ? DONE_MAX - 1 : 0
    const times = { dueMs: nowMs + FIRST_MS, endsMs: nowMs + SERIES_MS, sinceMs: 0, lastMs: 0 }
    this.#series.set(key, { entry: common, host, left, count: 0, ...times })
    return true
  }

  /**
   * Returns the summaries that are due, and resets their counts.
   * @param isLast whether to include summaries that are not due yet
   */
  take(isLast = false): AuditEntry[] {
    const nowMs = this.#clock.monotonicMs()
    const summaries: AuditEntry[] = []
    for (const [key, series] of this.#series) {
      if (nowMs < series.dueMs && !isLast) continue
      const { entry, count, sinceMs, lastMs, endsMs } = series
      if (count > 0) {
        const since = new Date(sinceMs).toISOString()
        const until = new Date(lastMs).toISOString()
        summaries.push({ ...entry, details: { ...entry.details, repeated: count, since, until } })
      } else if (nowMs >= endsMs) this.#series.delete(key)
      series.count = 0
      series.dueMs = nowMs + NEXT_MS
    }
    return summaries
  }

  #count(series: Series, operations: number): void {
    const nowMs = this.#clock.wallMs()
    if (series.count === 0) series.sinceMs = nowMs
    series.count += operations
    series.lastMs = nowMs
  }

  #countOf(host: string): number {
    let count = 0
    for (const series of this.#series.values()) if (series.host === host) count++
    return count
  }
}

/** Removes the port from an address, because each connection from the same host has a different port. */
function hostOf(address = ''): string {
  return address.replace(/:\d+$/, '')
}
