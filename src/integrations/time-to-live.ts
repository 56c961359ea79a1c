/**
 * Converts a time to live from the format of other libraries to ringcache's format. Those libraries use milliseconds,
 * and an omitted value or 0 means no expiry.
 */

import { invalidArgument } from '../kernel/errors.ts'
import { shown } from '../kernel/option-checks.ts'

/** ringcache's longest time to live. A longer time is converted to "never expires". */
const CENTURY_MS = 100 * 365 * 24 * 3_600_000

/** Returns ringcache's `ttl`, or `'passed'` for a time in the past. */
export function timeToLive(ms: number | null | undefined): number | 'never' | 'passed' {
  // Refuse the types that do not convert to milliseconds. A string of digits or a library's duration object does.
  if (ms && typeof ms !== 'number' && (/boolean|bigint|symbol/.test(typeof ms) || Object(ms) instanceof Date))
    throw invalidArgument(`ttl is ${shown(ms)}; give a number of milliseconds`)
  if (ms === undefined || ms === null || ms === 0 || ms > CENTURY_MS) return 'never'
  return ms < 0 ? 'passed' : Math.max(1, ms)
}
