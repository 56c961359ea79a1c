/** Converts the properties of a cached value to column values, and compares them with loaded column values. */

import { types } from 'node:util'
import { formOf } from '../../client/codecs/value-form.ts'
import { isRow, membersOf } from '../../client/stores/row-format.ts'
import { localTime } from '../../kernel/text/local-time.ts'
import type { Column } from './catalog.ts'

const OFFSET = /Z|[+-]\d\d:\d\d(:\d\d)?/
const WITHOUT_FLOATS =
  /^(smallint|integer|bigint|numeric|boolean|text|character|uuid|date|time|timestamp|interval|bytea|jsonb?)($|[ ([])/

/** Whether the driver reads the column as Dates in the time zone of the process. */
export function isLocalTime({ baseType }: Column): boolean {
  return /^(date|timestamp(\(\d\))? without time zone)(\[\])?$/.test(baseType)
}

/**
 * Returns whether the column may contain floating-point numbers. The result is true for unknown types, such as
 * composite types.
 */
export function mayHaveFloats({ baseType, labels }: Column): boolean {
  return labels === null && !WITHOUT_FLOATS.test(baseType)
}

/**
 * Returns true for column types that this module does not know. The text form of such a type may contain binary data or
 * object names, as with a composite type or `regclass`.
 */
export function hasUnknownType(column: Column): boolean {
  return mayHaveFloats(column) && !/^(real|double precision|point|circle)(\[\])?$/.test(column.baseType)
}

/**
 * Returns whether a property of a cached value (`member`) still equals the value loaded from its column. Type
 * conversions by the cache or the application do not count as changes.
 * @param isLocal whether the column ignores the time zone offset of a time
 */
export function isUnchanged(member: unknown, loaded: unknown, isLocal: boolean): boolean {
  if (member === loaded || Object.is(member, loaded)) return true
  if (types.isDate(loaded) && types.isDate(member)) return Object.is(member.getTime(), loaded.getTime())
  // Compare as text, because the `json` serializer turns a Date into a string.
  if (types.isDate(loaded) && typeof member === 'string')
    return (
      member === loaded.toJSON() ||
      (isLocal && member.replace(OFFSET, '') === localTime(loaded).replace(OFFSET, ''))
    )
  if (types.isUint8Array(loaded)) return bytesOf(member)?.equals(loaded) ?? false
  if (Array.isArray(loaded))
    return (
      Array.isArray(member) &&
      member.length === loaded.length &&
      loaded.every((item, i) => isUnchanged(member[i], item, isLocal))
    )
  if (!isRow(member) || !isRow(loaded)) return false
  const members = membersOf(member)
  // Treat class instances without visible properties as changed, because they may have private state.
  if (members.length === 0 && (formOf(member) !== 'record' || formOf(loaded) !== 'record')) return false
  return (
    members.length === membersOf(loaded).length &&
    members.every(([name, part]) => Object.hasOwn(loaded, name) && isUnchanged(part, loaded[name], false))
  )
}

/**
 * Returns whether the column must be read as text, because the driver would parse it into an object that PostgreSQL
 * does not accept as input.
 */
export function isReadAsText({ baseType }: Column): boolean {
  return /^(interval|point|circle)\b/.test(baseType)
}

/**
 * Encodes a value as the JSON that `json_to_recordset` converts to the column's type.
 * @throws if JSON cannot represent the value's content
 */
export function cellOf({ baseType }: Column, value: unknown): string {
  if (/^jsonb?(\[\])?$/.test(baseType)) return JSON.stringify(value, refuseLossyJson)
  return JSON.stringify(literalOf(value), refuseLossyJson)
}

function literalOf(value: unknown): unknown {
  if (typeof value === 'bigint' || typeof value === 'number') return String(value)
  if (Array.isArray(value)) return value.map(literalOf)
  if (types.isDate(value)) return localTime(value)
  const bytes = bytesOf(value)
  return bytes === undefined ? value : `\\x${bytes.toString('hex')}`
}

function bytesOf(value: unknown): Buffer | undefined {
  if (types.isUint8Array(value)) return Buffer.from(value.buffer, value.byteOffset, value.length)
  // Also accept `{ type: 'Buffer', data }`, which the `json` serializer produces from a Buffer.
  const { type, data } = Object(value)
  return type === 'Buffer' && Array.isArray(data) ? Buffer.from(data) : undefined
}

/**
 * A replacer for `JSON.stringify` that throws instead of losing data. By default a Map becomes `{}`, and a function is
 * omitted.
 */
function refuseLossyJson(_name: string, part: unknown): unknown {
  const form = typeof part === 'object' && part !== null ? formOf(part) : typeof part
  if (/^(map|set|regExp|error|arrayBuffer|dataView|function|symbol)$/.test(form))
    throw new TypeError(`a value of the kind ${form} has no JSON form`)
  return part
}
