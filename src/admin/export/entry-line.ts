/**
 * Reads and writes the lines of an export. Each line is one JSON object (docs/reference/export.md):
 *
 * ```
 * {"ringcache":"export","format":1,"cluster":"shop","exportedAt":"2026-01-31T12:00:00.000Z","regions":[{"name":"default",…}]}
 * {"region":"default","key":"user:1","value":{"name":"Ada"},"expiresAt":"2026-01-31T13:00:00.000Z","tags":["users"]}
 * {"ringcache":"end","entries":1}
 * ```
 *
 * A handwritten file may omit the header line and the closing line. Unknown properties are rejected, so that a
 * misspelled property is not silently ignored.
 */

import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { AccessControl, Entry } from '../../client/operations/entry.ts'
import { CacheError, serializationError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import type { RegionMessage } from '../../wire/services/admin.ts'
import { type LargeIntegers, type ParsedJson, parseExactJson } from './exact-json.ts'
import { ReadableValues, type WrittenValue } from './readable-value.ts'
import { parseExpiryMs, parseTtlMs } from './times.ts'

/**
 * The version of the export format, which is increased when the meaning of lines changes. A reader accepts this version
 * and all earlier versions.
 */
const FORMAT = 1

export interface HeadLine {
  readonly kind: 'head'
  readonly regions: readonly RegionMessage[]
}

export interface EndLine {
  readonly kind: 'end'
  readonly entries: number
}

export interface EntryLine {
  readonly kind: 'entry'
  /** The entry's region, or undefined if the line names no region. */
  readonly region: string | undefined
  readonly key: string
  readonly value: RawValue
  /** The expiry time in milliseconds since the Unix epoch, or undefined if the entry does not expire. */
  readonly expiresAtMs: number | undefined
  /** Set if the line gives the entry's time to live. With `expiresAt`, it gives only the end. */
  readonly hasTtl?: true
  readonly tags: readonly string[]
  readonly accessControl: AccessControl | undefined
}

export type Line = HeadLine | EndLine | EntryLine

const MEMBERS: readonly string[] = [
  'region',
  'key',
  'value',
  'form',
  'stored',
  'expiresAt',
  'ttl',
  'tags',
  'roles',
  'version',
  'createdAt',
]

export class EntryLines {
  readonly #values = new ReadableValues()
  readonly #largeIntegers: LargeIntegers

  /** @param largeIntegers how `read` treats integers beyond 2^53 */
  constructor(largeIntegers: LargeIntegers = 'refuse') {
    this.#largeIntegers = largeIntegers
  }

  /**
   * Formats an entry as a line.
   * @param withMeta whether to include the version and the creation time, which an import cannot restore
   */
  write(region: string, key: string, entry: Entry<RawValue>, withMeta: boolean): string {
    const { value, expiresAt, tags, accessControl, version, createdAt } = entry
    const more = {
      ...(expiresAt === undefined ? {} : { expiresAt: new Date(expiresAt).toISOString() }),
      ...(tags.length === 0 ? {} : { tags }),
      ...(accessControl === undefined ? {} : { roles: accessControl.roles }),
      ...(withMeta
        ? {
            version: [version.partitionEpoch, version.sequence],
            createdAt: new Date(createdAt).toISOString(),
          }
        : {}),
    }
    const rest = JSON.stringify(more).slice(1, -1)
    const start = `{"region":${JSON.stringify(region)},"key":${JSON.stringify(key)},${this.#values.write(value)}`
    return rest === '' ? `${start}}\n` : `${start},${rest}}\n`
  }

  /**
   * Parses one line of an export.
   * @param nowMs the time from which the line's `ttl` counts
   * @throws CacheError SERIALIZATION if the line is invalid. The message says what is wrong and what is allowed.
   */
  read(text: string, nowMs: number): Line {
    const { line, isConverted } = parse(text, this.#largeIntegers)
    if (line['ringcache'] !== undefined) return readHeadOrEndLine(line)
    const unknown = Object.keys(line).find((name) => !MEMBERS.includes(name))
    if (unknown !== undefined)
      throw serializationError(
        `${JSON.stringify(unknown)} is not a property of an entry; use one of ${MEMBERS.join(', ')}`,
      )
    const { region, key, tags, roles } = line
    if (typeof key !== 'string' || key === '') throw serializationError('"key" must be a non-empty string')
    if (region !== undefined && typeof region !== 'string')
      throw serializationError('"region" must be a string')
    if (tags !== undefined && !is.texts(tags)) throw serializationError('"tags" must be an array of strings')
    if (roles !== undefined && !is.texts(roles))
      throw serializationError('"roles" must be an array of strings')
    if (isConverted && line['form'] === 'json' && this.#largeIntegers === 'bigint')
      throw serializationError(
        'the line has an integer beyond 2^53, but "form":"json" does not support BigInt: remove "form"',
      )
    const expiresAtMs = readExpiryMs(line, nowMs)
    return {
      kind: 'entry',
      region,
      key,
      value: this.#values.read(readValue(line)),
      expiresAtMs,
      ...(line['ttl'] === undefined ? {} : { hasTtl: true }),
      tags: (tags as readonly string[] | undefined) ?? [],
      accessControl: roles === undefined ? undefined : { roles: roles as readonly string[] },
    }
  }
}

export function headLine(cluster: string, wallMs: number, regions: readonly RegionMessage[]): string {
  const exportedAt = new Date(wallMs).toISOString()
  return `${JSON.stringify({ ringcache: 'export', format: FORMAT, cluster, exportedAt, regions })}\n`
}

/** Returns the closing line of an export, which distinguishes a complete file from a truncated file. */
export function endLine(entries: number): string {
  return `${JSON.stringify({ ringcache: 'end', entries })}\n`
}

function parse(
  text: string,
  largeIntegers: LargeIntegers,
): { line: Record<string, unknown>; isConverted: boolean } {
  let parsed: ParsedJson
  try {
    parsed = parseExactJson(text, largeIntegers, ', or convert them all with --large-integers')
  } catch (cause) {
    if (cause instanceof CacheError) throw cause
    // A lone opening bracket suggests pretty-printed JSON, such as the output of `jq .`.
    const hint = /^\s*[[{]\s*$/.test(text)
      ? '. Each entry must be on one line; `jq -c .` converts the file'
      : ''
    throw new CacheError('SERIALIZATION', `the line is not JSON (${(cause as Error).message})${hint}`, {
      cause,
    })
  }
  const { value: line, isConverted } = parsed
  if (Array.isArray(line))
    throw serializationError(
      "the line is an array, not a JSON object; `jq -c '.[]'` writes each item on its own line",
    )
  if (!is.object(line))
    throw serializationError('the line must be a JSON object, such as {"key":"user:1","value":1}')
  return { line, isConverted }
}

function readHeadOrEndLine(line: Record<string, unknown>): HeadLine | EndLine {
  if (line['ringcache'] === 'end') {
    const { entries } = line
    if (typeof entries !== 'number')
      throw serializationError('the closing line of an export must have the number of "entries"')
    return { kind: 'end', entries }
  }
  if (line['ringcache'] !== 'export') throw serializationError('"ringcache" must be "export" or "end"')
  const { format, regions } = line
  if (typeof format !== 'number' || format > FORMAT)
    throw new CacheError(
      'UNSUPPORTED',
      `the file has format ${JSON.stringify(format)}, but this release reads formats up to ${FORMAT}: upgrade ringcache`,
    )
  const isList = is.listOf(is.recordWith<RegionMessage>({ name: is.text }))
  return { kind: 'head', regions: isList(regions) ? regions : [] }
}

function readValue(line: Record<string, unknown>): WrittenValue {
  const { value, form, stored } = line
  if ((value === undefined) === (stored === undefined))
    throw serializationError('an entry must have either "value" or "stored"')
  if (stored !== undefined) {
    if (typeof stored !== 'object' || stored === null)
      throw serializationError('"stored" must be {"codec":…,"base64":…}')
    return { stored: stored as { codec: number; base64: string } }
  }
  if (form === undefined) return { value }
  if (form !== 'json' && form !== 'counter') throw serializationError('"form" must be "json" or "counter"')
  return { value, form }
}

function readExpiryMs({ expiresAt, ttl }: Record<string, unknown>, nowMs: number): number | undefined {
  if (expiresAt !== undefined && ttl !== undefined)
    throw serializationError('an entry cannot have both "expiresAt" and "ttl"')
  if (ttl !== undefined) {
    const ttlMs = parseTtlMs(ttl, nowMs)
    return ttlMs === undefined ? undefined : nowMs + ttlMs
  }
  const isGiven = expiresAt !== undefined && expiresAt !== null
  return isGiven ? parseExpiryMs(expiresAt) : undefined
}
