/**
 * Parses the timestamps and durations in imported files, which people or other programs may have written. Only
 * unambiguous forms are accepted, so that a timestamp means the same on every machine. A number in the wrong unit
 * causes an error, instead of creating an entry that expired in 1970.
 */

import { serializationError } from '../../kernel/errors.ts'
import { parseDurationMs } from '../../kernel/units.ts'

/** ISO 8601, with a space allowed for the T. The groups are date, day, hours and minutes, seconds, fraction, zone. */
const ISO_TIME =
  /^((?:[+-]\d{6}|\d{4})-\d{2}-(\d{2}))(?:[Tt ](\d{2}:\d{2})(?::(\d{2})([.,]\d+)?)?(?: ?([Zz]|[+-]\d{2}(?::?\d{2})?))?)?$/
const EXAMPLE = '"2026-01-31T12:00:00.000Z"'

/**
 * The earliest plausible timestamp in milliseconds, 1971-01-01. A timestamp that is mistakenly given in seconds stays
 * below this value until the year 2969.
 */
const PLAUSIBLE_MS_MIN = 31_536_000_000
/**
 * The latest plausible timestamp in milliseconds, in the year 5138. Any time after 1973 that is mistakenly given in
 * microseconds exceeds this value.
 */
const PLAUSIBLE_MS_MAX = 100_000_000_000_000
const NANOSECONDS_MIN = PLAUSIBLE_MS_MAX * 1000
const YEAR_MS = 365 * 86_400_000

/**
 * Parses an ISO 8601 time into milliseconds since the Unix epoch. A date without a time means midnight UTC.
 * @throws CacheError SERIALIZATION that names the accepted form
 */
export function parseTimeMs(text: unknown, what: string): number {
  const shown = JSON.stringify(text)
  const match = typeof text === 'string' ? ISO_TIME.exec(text.trim()) : null
  if (match === null)
    throw serializationError(
      `${what} is ${shown}; write a time in ISO 8601 with its time zone, such as ${EXAMPLE}`,
    )
  const [, date = '', day, minutes, seconds = '00', fraction = '', zone] = match
  const midnight = new Date(`${date}T00:00:00Z`)
  // Reject days that do not exist, because JavaScript would parse 30 February as 2 March.
  if (midnight.getUTCDate() !== Number(day))
    throw serializationError(`${what} is ${shown}, a day that does not exist`)
  if (minutes === undefined) return midnight.getTime()
  const local = `${date}T${minutes}:${seconds}${fraction.replace(',', '.')}`
  if (zone === undefined)
    throw serializationError(
      `${what} is ${shown}, without a time zone; write "${local}Z" for UTC, or "${local}+01:00"`,
    )
  const ms = Date.parse(`${local}${offset(zone)}`)
  if (Number.isNaN(ms)) throw serializationError(`${what} is ${shown}, a time that does not exist`)
  return ms
}

/** @param value a time in ISO 8601, or milliseconds since 1970 */
export function parseExpiryMs(value: unknown): number {
  const ms = typeof value === 'number' ? value : parseTimeMs(value, '"expiresAt"')
  const shown = `"expiresAt" is ${JSON.stringify(value)}`
  if (ms <= 0) throw serializationError(`${shown}; omit it for an entry that does not expire`)
  if (ms < PLAUSIBLE_MS_MIN) {
    const meant = `${new Date(ms * 1000).toISOString()}, or ${ms * 1000}`
    throw serializationError(
      `${shown}, which is in 1970: it seems to be in seconds instead of milliseconds; write ${meant}`,
    )
  }
  if (typeof value === 'number' && ms >= PLAUSIBLE_MS_MAX) {
    const unit = ms >= NANOSECONDS_MIN ? 'nanoseconds' : 'microseconds'
    throw serializationError(
      `${shown}; it seems to be ${unit} since 1970: write milliseconds, or a time such as ${EXAMPLE}`,
    )
  }
  return ms
}

/**
 * Parses a time to live into milliseconds, or into undefined for an entry that does not expire. A number is refused,
 * because the programs that write such files do not agree on its unit.
 * @param value a duration with a unit, or `never`
 */
export function parseTtlMs(value: unknown, nowMs: number): number | undefined {
  if (value === 'never') return undefined
  const bare = typeof value === 'string' && /^\d+$/.test(value) ? Number(value) : value
  if (typeof bare !== 'number') return parseWithUnitMs(value)
  if (bare <= 0) throw serializationError(`"ttl" is ${bare}; omit it for an entry that does not expire`)
  if (bare > nowMs - YEAR_MS && bare < nowMs + 5 * YEAR_MS)
    throw serializationError(
      `"ttl" is ${bare}, which seems to be a timestamp instead of a duration; use "expiresAt"`,
    )
  throw serializationError(
    `"ttl" is ${bare}, which has no unit; write "${bare}s" for seconds, or "${bare}ms" for milliseconds`,
  )
}

/** Replaces the advice of `parseDurationMs`, which would recommend a number. */
function parseWithUnitMs(value: unknown): number {
  try {
    return parseDurationMs(value as string)
  } catch {
    throw serializationError(
      `"ttl" is ${JSON.stringify(value)}; write a duration with a unit, such as "30s", "10m" or "7d", or "never"`,
    )
  }
}

/** Normalizes a time zone offset such as `+01` or `+0100` to `+01:00`. */
function offset(zone: string): string {
  if (zone.length === 1) return 'Z'
  const digits = zone.slice(1).replace(':', '').padEnd(4, '0')
  return `${zone.charAt(0)}${digits.slice(0, 2)}:${digits.slice(2)}`
}
