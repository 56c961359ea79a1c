/**
 * A column such as `date` is loaded as a Date in the time zone of the process. In another zone that Date would be
 * another day. So a cached row notes the offsets from UTC with which its Dates were made, and a reader moves them to
 * its own zone.
 *
 * The offsets must not be mistaken for a column. They are therefore encoded in the name of a marker member whose value
 * is `undefined`, which earlier releases, stores and `JSON.stringify` all ignore.
 */

import { types } from 'node:util'
import { localOffsetMs, localTime, withLocalTime } from '../../kernel/text/local-time.ts'

export type Row = Readonly<Record<string, unknown>>

/** Begins the name of the marker member. JSON follows, with each column's name and its Dates' offsets in seconds. */
const MARKER_PREFIX = 'ringcache:offsets'

/** Adds the marker member with the offsets. @param localTimeColumns the members whose Dates are local times */
export function withOffsets(row: Row, localTimeColumns: readonly string[]): Row {
  const offsets = localTimeColumns.flatMap((name) => {
    const dates = [row[name]].flat(Infinity).filter(types.isDate)
    return dates.length === 0 ? [] : [[name, ...dates.map((date) => localOffsetMs(date) / 1000)]]
  })
  return offsets.length === 0 ? row : { ...row, [MARKER_PREFIX + JSON.stringify(offsets)]: undefined }
}

/**
 * Gives the row a `toJSON` that preserves local times and non-finite numbers. The serializer `json` would otherwise
 * write them in UTC and as null.
 */
export function withExactJson(row: Row, localTimeColumns: readonly string[]): Row {
  const toExactJson = (value: unknown, isLocal: boolean): unknown => {
    if (Array.isArray(value)) return value.map((item) => toExactJson(item, isLocal))
    if (typeof value === 'number' && !Number.isFinite(value)) return String(value)
    return isLocal && types.isDate(value) && localOffsetMs(value) ? localTime(value) : value
  }
  const toJSON = (): Row =>
    Object.fromEntries(
      Object.entries(copy).map(([name, value]) => [
        name,
        toExactJson(value, localTimeColumns.includes(name)),
      ]),
    )
  const copy: Row = Object.defineProperty({ ...row }, 'toJSON', { value: toJSON })
  return copy
}

/** The row without its offsets, as this process would have loaded it. */
export function inProcessTimeZone(row: Row): Row {
  for (const marker in row) {
    if (row[marker] !== undefined || !marker.startsWith(MARKER_PREFIX)) continue
    const { [marker]: _, ...convertedRow }: Record<string, unknown> = row
    for (const [name, ...offsets] of JSON.parse(marker.slice(MARKER_PREFIX.length)) as [
      string,
      ...number[],
    ][])
      if (name in convertedRow) convertedRow[name] = toProcessZone(convertedRow[name], offsets)
    return inProcessTimeZone(convertedRow)
  }
  return row
}

/** Moves the Dates in `value` to this process's time zone. Each Date consumes the first element of `offsets`. */
function toProcessZone(value: unknown, offsets: (number | null)[]): unknown {
  if (Array.isArray(value)) return value.map((item) => toProcessZone(item, offsets))
  if (!types.isDate(value)) return value
  const offset = offsets.shift()
  if (typeof offset !== 'number' || offset * 1000 === localOffsetMs(value)) return value
  return withLocalTime(new Date(value.getTime() + offset * 1000))
}
