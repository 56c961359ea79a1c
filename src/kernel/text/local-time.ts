/** Dates in the time zone of the process. */

/**
 * Returns how far local time is ahead of UTC. Unlike `getTimezoneOffset`, the result includes the seconds of historical
 * offsets.
 */
export function localOffsetMs(date: Date): number {
  const shown = new Date(0)
  // Use setters, because `Date.UTC` would interpret the years 0 to 99 as 1900 to 1999.
  shown.setUTCFullYear(date.getFullYear(), date.getMonth(), date.getDate())
  shown.setUTCHours(date.getHours(), date.getMinutes(), date.getSeconds(), date.getMilliseconds())
  return shown.getTime() - date.getTime()
}

/** Reinterprets the UTC date and time of `shown` as local time. For example, 12:00 UTC becomes 12:00 local time. */
export function withLocalTime(shown: Date): Date {
  const date = new Date(2000, 0, 1, 12)
  date.setFullYear(shown.getUTCFullYear(), shown.getUTCMonth(), shown.getUTCDate())
  date.setHours(shown.getUTCHours(), shown.getUTCMinutes(), shown.getUTCSeconds(), shown.getUTCMilliseconds())
  return date
}

/** Formats a Date for SQL as local time with its UTC offset. A `date` or `timestamp` column ignores the offset. */
export function localTime(date: Date): string {
  const offsetMs = localOffsetMs(date)
  const offset = new Date(Math.abs(offsetMs)).toISOString().slice(11, offsetMs % 60_000 === 0 ? 16 : 19)
  const rest = new Date(date.getTime() + offsetMs).toISOString().slice(-20, -1)
  // Write years below 1 with `BC`, because PostgreSQL accepts no signed years and has no year 0.
  const year = date.getFullYear()
  const digits = String(year > 0 ? year : 1 - year).padStart(4, '0')
  return `${digits}${rest}${offsetMs < 0 ? '-' : '+'}${offset}${year > 0 ? '' : ' BC'}`
}
