/**
 * Computes when a job is due, given a cron expression and a time zone. The package `croner` evaluates the expression.
 * Callers pass in the current time, so that schedules also work on virtual time.
 *
 * An expression has five fields (minute, hour, day of month, month, day of week), or six with seconds first, or is one
 * of `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly`.
 *
 * If a daylight saving change skips the hour of a daily job, the job runs right after the change. If the change repeats
 * that hour, the job runs only once.
 */

import { Cron } from 'croner'
import { type CacheError, invalidArgument } from '../kernel/errors.ts'

export interface Schedule {
  /**
   * Returns the first scheduled time after `afterMs`, in milliseconds since the Unix epoch, or undefined if there is
   * none within nine years.
   */
  next(afterMs: number): number | undefined
  /** Returns the last scheduled time at or before `untilMs`. */
  latest(untilMs: number): number | undefined
}

export const SCHEDULE_ALLOWED: string =
  'a cron expression of five fields (minute hour day month weekday) or six (seconds first), such as "0 3 * * *" for each day at three, or @hourly, @daily, @weekly, @monthly, @yearly'
export const TIME_ZONE_ALLOWED: string = 'UTC, or a name of the IANA database such as Europe/Berlin'

const EXPRESSION_LENGTH_MAX = 200
/**
 * How far ahead to search for the next scheduled time. Nine years suffice, because leap days are at most eight years
 * apart. Without a limit, the search for a date that never occurs takes seconds.
 */
const HORIZON_MS = 9 * 366 * 86_400_000
const NICKNAMES = /^@(yearly|annually|monthly|weekly|daily|midnight|hourly)$/i

/**
 * @throws CacheError INVALID_ARGUMENT when the expression is invalid or never occurs, or the time zone does not exist.
 */
export function parseSchedule(expression: string, timeZone = 'UTC'): Schedule {
  const text = expression.trim()
  if (!isTimeZone(timeZone))
    throw invalidArgument(`"${timeZone}" is not a time zone; use ${TIME_ZONE_ALLOWED}`)
  if (text.length > EXPRESSION_LENGTH_MAX) throw invalidSchedule(text, 'it is too long')
  // Reject the extra syntax that croner accepts: a date, a year field, and "?" for the current moment.
  if (!NICKNAMES.test(text) && ![5, 6].includes(text.split(/\s+/).length))
    throw invalidSchedule(text, 'it must have five or six fields')
  if (text.includes('?')) throw invalidSchedule(text, '"?" is not supported')
  const options = { paused: true, mode: '5-or-6-parts', timezone: timeZone } as const
  const compute = (afterMs: number): number | undefined =>
    new Cron(text, { ...options, stopAt: new Date(afterMs + HORIZON_MS) })
      .nextRun(new Date(afterMs))
      ?.getTime()
  // Cache the last result, because `next` is called with the same time at every topology change.
  let known: { readonly afterMs: number; readonly next: number | undefined } | undefined
  const schedule: Schedule = {
    next(afterMs) {
      if (known?.afterMs !== afterMs) known = { afterMs, next: compute(afterMs) }
      return known.next
    },
    latest: (untilMs) => new Cron(text, options).previousRuns(1, new Date(untilMs + 1))[0]?.getTime(),
  }
  try {
    if (schedule.next(REFERENCE_TIME_MS) !== undefined) return schedule
  } catch (error) {
    throw invalidSchedule(text, error instanceof Error ? error.message : String(error))
  }
  throw invalidSchedule(text, 'it matches no time in the next nine years')
}

/** The fixed reference time for validation, so that an expression's validity does not depend on when it is parsed. */
const REFERENCE_TIME_MS = 1_767_225_600_000

export function isTimeZone(name: string): boolean {
  try {
    new Intl.DateTimeFormat('en', { timeZone: name })
    return true
  } catch {
    return false
  }
}

function invalidSchedule(text: string, reason: string): CacheError {
  return invalidArgument(`"${text}" is not a valid schedule (${reason}); use ${SCHEDULE_ALLOWED}`)
}
