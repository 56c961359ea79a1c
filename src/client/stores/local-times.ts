/**
 * A column such as `date` is loaded as a Date in the time zone of the process. In another zone that Date would be
 * another day. So a cached row notes the offsets from UTC with which its Dates were made, and a reader moves them to
 * its own zone.
 *
 * The offsets are in the name of a member whose value is `undefined`. Earlier releases, stores and `JSON.stringify`
 * pass over such a member.
 */

import { types } from 'node:util'
import { localOffsetMs, localTime, withLocalTime } from '../../kernel/local-time.ts'

export type Row = Readonly<Record<string, unknown>>

/** Begins the name of the marker member. JSON follows, with each column's name and its Dates' offsets in seconds. */
const PREFIX = 'ringcache:offsets'

/** Adds the marker member with the offsets. @param local the members whose Dates are local times */
export function withOffsets(row: Row, local: readonly string[]): Row {
  const offsets = local.flatMap((name) => {
    const dates = [row[name]].flat(Infinity).filter(types.isDate)
    return dates.length === 0 ? [] : [[name, ...dates.map((date) => localOffsetMs(date) / 1000)]]
  })
  return offsets.length === 0 ? row : { ...row, [PREFIX + JSON.stringify(offsets)]: undefined }
}

/**
 * Gives the row a `toJSON` that preserves local times and non-finite numbers. The serializer `json` would otherwise
 * write them in UTC and as null.
 */
export function withExactJson(row: Row, local: readonly string[]): Row {
  const exact = (part: unknown, isLocal: boolean): unknown => {
    if (Array.isArray(part)) return part.map((item) => exact(item, isLocal))
    if (typeof part === 'number' && !Number.isFinite(part)) return String(part)
    return isLocal && types.isDate(part) && localOffsetMs(part) ? localTime(part) : part
  }
  const toJSON = (): Row =>
    Object.fromEntries(Object.entries(copy).map(([name, part]) => [name, exact(part, local.includes(name))]))
  const copy: Row = Object.defineProperty({ ...row }, 'toJSON', { value: toJSON })
  return copy
}

/** The row without its offsets, as this process would have loaded it. */
export function inOwnZone(row: Row): Row {
  for (const marker in row) {
    if (row[marker] !== undefined || !marker.startsWith(PREFIX)) continue
    const { [marker]: _, ...own }: Record<string, unknown> = row
    for (const [name, ...offsets] of JSON.parse(marker.slice(PREFIX.length)) as [string, ...number[]][])
      if (name in own) own[name] = moved(own[name], offsets)
    return inOwnZone(own)
  }
  return row
}

/** Moves the Dates in `part` to this process's time zone. Each Date consumes the first element of `offsets`. */
function moved(part: unknown, offsets: (number | null)[]): unknown {
  if (Array.isArray(part)) return part.map((item) => moved(item, offsets))
  if (!types.isDate(part)) return part
  const offset = offsets.shift()
  if (typeof offset !== 'number' || offset * 1000 === localOffsetMs(part)) return part
  return withLocalTime(new Date(part.getTime() + offset * 1000))
}
