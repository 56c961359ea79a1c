/**
 * Converts the details of a log line or audit entry to plain data of limited size. The details may contain untrusted
 * text, which must not fill the log, or values that JSON cannot represent, which must not cause the line to be lost.
 */

import { shortened } from './one-line.ts'

export type PlainData =
  string | number | boolean | null | readonly PlainData[] | { readonly [name: string]: PlainData }

const DEPTH_MAX = 4
const MEMBERS_MAX = 50
const NAME_LENGTH_MAX = 100
const TEXT_LENGTH_MAX = 1000
const TRACE_LENGTH_MAX = 4000
const CAUSES_MAX = 4
/** The maximum total length of all strings in the details, in characters. */
const LENGTH_MAX = 8000

/** Returns a size-limited copy of the details. As in JSON, properties that are undefined or functions are omitted. */
export function boundedDetails(details: object): Readonly<Record<string, PlainData>> {
  return new Copy().members(details, 0)
}

class Copy {
  #left: number = LENGTH_MAX

  members(value: object, depth: number): Readonly<Record<string, PlainData>> {
    const entries = Object.entries(value).filter(([, one]) => one !== undefined && typeof one !== 'function')
    const shown: (readonly [string, PlainData])[] = []
    for (const [name, one] of entries) {
      if (this.#isFull(shown.length)) break
      shown.push([this.#text(name, NAME_LENGTH_MAX), this.#plain(one, depth + 1)])
    }
    if (shown.length < entries.length) shown.push(['…', `${entries.length - shown.length} more`])
    return Object.fromEntries(shown)
  }

  #plain(value: unknown, depth: number): PlainData {
    if (typeof value === 'string') return this.#text(value)
    if (typeof value === 'number') return Number.isFinite(value) ? value : String(value)
    if (typeof value === 'boolean' || value === null) return value
    if (typeof value !== 'object') return this.#text(String(value))
    // Log only the length of binary data, which is usually a user's cached value.
    if (ArrayBuffer.isView(value)) return `${value.byteLength} bytes`
    if (value instanceof Error) return this.#text(traceOf(value), TRACE_LENGTH_MAX)
    if (depth >= DEPTH_MAX) return '…'
    return Array.isArray(value) ? this.#items(value, depth) : this.members(value, depth)
  }

  #items(value: readonly unknown[], depth: number): readonly PlainData[] {
    const shown: PlainData[] = []
    for (const one of value) {
      if (this.#isFull(shown.length)) return [...shown, `… and ${value.length - shown.length} more`]
      shown.push(this.#plain(one, depth + 1))
    }
    return shown
  }

  #isFull(members: number): boolean {
    return members >= MEMBERS_MAX || this.#left <= 0
  }

  #text(text: string, lengthMax = TEXT_LENGTH_MAX): string {
    const shown = shortened(text, Math.min(lengthMax, Math.max(this.#left, 0)))
    this.#left -= shown.length
    return shown
  }
}

/** Returns the stack trace of the error, followed by the stack traces of its causes. */
function traceOf(error: Error): string {
  const traces: string[] = []
  for (let at: unknown = error; at instanceof Error && traces.length < CAUSES_MAX; at = at.cause)
    traces.push(at.stack ?? at.message)
  return traces.join('\ncaused by ')
}
