/**
 * Converts a time to live from the format of other libraries to ringcache's format. Those libraries use milliseconds,
 * and an omitted value or 0 means no expiry.
 */

/** ringcache's longest time to live. A longer time is converted to "never expires". */
const CENTURY_MS = 100 * 365 * 24 * 3_600_000

/** Returns ringcache's `ttl`, or `'passed'` for a time in the past. */
export function timeToLive(ms: number | null | undefined): number | 'never' | 'passed' {
  if (ms === undefined || ms === null || ms === 0 || ms > CENTURY_MS) return 'never'
  return ms < 0 ? 'passed' : Math.max(1, ms)
}
