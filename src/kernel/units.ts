/** Parses durations and sizes. A number is milliseconds or bytes; a string has a unit. */

import { invalidArgument } from './errors.ts'

/**
 * Milliseconds, a string with a unit (`ms`, `s`, `m`, `h`, `d`, as in `'250ms'` or `'1.5h'`), or a `Temporal.Duration`
 * without weeks, months and years. A day has 24 hours.
 */
export type Duration = number | string | TemporalDuration

/** The part of `Temporal.Duration` that is used, so that programs compile without TypeScript's library for Temporal. */
export interface TemporalDuration {
  readonly [Symbol.toStringTag]: 'Temporal.Duration'
  readonly years: number
  readonly months: number
  readonly weeks: number
  total(unit: 'milliseconds'): number
}

/** Bytes, or a string with a unit in powers of 1024: `b`, `kb`, `mb`, `gb`, case-insensitive (`'64mb'`). */
export type Bytes = number | string

const MS_PER_UNIT: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
}
const BYTES_PER_UNIT: Readonly<Record<string, number>> = { b: 1, kb: 1024, mb: 1024 ** 2, gb: 1024 ** 3 }

/** @throws CacheError INVALID_ARGUMENT naming `what` when the value is not a duration, or is negative or not finite. */
export function parseDurationMs(value: Duration, what = 'duration'): number {
  const ms =
    typeof value === 'number'
      ? value
      : isTemporalDuration(value)
        ? fixedLengthMs(value, what)
        : parseWithUnit(String(value), MS_PER_UNIT)
  if (ms === undefined || !Number.isFinite(ms) || ms < 0) {
    throw invalidArgument(
      `${what} is ${shown(value)}; give milliseconds as a number, or a string such as '250ms', '30s', '5m', '1h', '7d'`,
    )
  }
  return ms
}

/**
 * Refuses a positive number that is not a multiple of 1,000. It guards the durations for which seconds that are taken as
 * milliseconds would silently remove a protection, such as the window of a rate limit.
 * @throws CacheError INVALID_ARGUMENT naming `what`
 */
export function refuseLikelySeconds(value: Duration | undefined, what: string): void {
  if (typeof value === 'number' && value % 1000 > 0)
    throw invalidArgument(
      `${what} is ${value}, but a number is milliseconds and must be a multiple of 1000 here; write '${value}s' for seconds, or '${value}ms' for milliseconds`,
    )
}

/** Checks the tag instead of the class, which a runtime may lack or may have from a polyfill. */
export function isTemporalDuration(value: unknown): value is TemporalDuration {
  return (
    typeof value === 'object' && (value as TemporalDuration)?.[Symbol.toStringTag] === 'Temporal.Duration'
  )
}

/** @throws CacheError INVALID_ARGUMENT naming `what` when the value is not a size, or is negative or not an integer. */
export function parseBytes(value: Bytes, what = 'size'): number {
  const bytes = typeof value === 'number' ? value : parseWithUnit(String(value).toLowerCase(), BYTES_PER_UNIT)
  if (bytes === undefined || !Number.isSafeInteger(Math.round(bytes)) || bytes < 0) {
    throw invalidArgument(
      `${what} is ${shown(value)}; give bytes as a number, or a string such as '512kb', '64mb', '2gb'`,
    )
  }
  return Math.round(bytes)
}

/** Formats a value for an error message. Numbers bypass `JSON.stringify`, which would show NaN as null. */
function shown(value: Duration | Bytes): string {
  if (typeof value === 'bigint' || typeof value === 'symbol') return `a ${typeof value}`
  return typeof value === 'number' ? String(value) : JSON.stringify(value)
}

function fixedLengthMs(duration: TemporalDuration, what: string): number {
  if (duration.years !== 0 || duration.months !== 0 || duration.weeks !== 0)
    throw invalidArgument(
      `${what} is ${shown(duration)}, but the length of weeks, months and years depends on the calendar; give days or smaller units`,
    )
  return duration.total('milliseconds')
}

function parseWithUnit(text: string, units: Readonly<Record<string, number>>): number | undefined {
  const match = /^\s*(\d+(?:\.\d+)?)\s*([a-z]+)\s*$/.exec(text)
  const factor = match?.[2] === undefined ? undefined : units[match[2]]
  return factor === undefined ? undefined : Number(match?.[1]) * factor
}
