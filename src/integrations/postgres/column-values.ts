/** Members as values of columns. */

import { types } from 'node:util'
import { formOf } from '../../client/codecs/value-form.ts'
import { isRow, membersOf } from '../../client/stores/row-format.ts'
import { localTime } from '../../kernel/local-time.ts'
import type { Column } from './catalog.ts'

const OFFSET = /Z|[+-]\d\d:\d\d(:\d\d)?/
const WITHOUT_FLOATS =
  /^(smallint|integer|bigint|numeric|boolean|text|character|uuid|date|time|timestamp|interval|bytea|jsonb?)($|[ ([])/

/** Whether the driver reads the column as Dates in the time zone of the process. */
export function isLocalTime({ baseType }: Column): boolean {
  return /^(date|timestamp(\(\d\))? without time zone)(\[\])?$/.test(baseType)
}

/** Also true of a type that is not known here, such as a composite one. */
export function mayHaveFloats({ baseType, labels }: Column): boolean {
  return labels === null && !WITHOUT_FLOATS.test(baseType)
}

/** Whether the type is not known here. Its text may then contain bytes or names, as that of a composite type or `regclass` does. */
export function hasUnknownType(column: Column): boolean {
  return mayHaveFloats(column) && !/^(real|double precision|point|circle)(\[\])?$/.test(column.baseType)
}

/**
 * Whether a member is what a load gave, after its way through the cache and the application.
 * @param isLocal whether its column ignores the offset of a time
 */
export function isUnchanged(member: unknown, loaded: unknown, isLocal: boolean): boolean {
  if (member === loaded || Object.is(member, loaded)) return true
  if (types.isDate(loaded) && types.isDate(member)) return Object.is(member.getTime(), loaded.getTime())
  // The serializer `json` makes text of a Date.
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
  // Instances may have private state.
  if (members.length === 0 && (formOf(member) !== 'record' || formOf(loaded) !== 'record')) return false
  return (
    members.length === membersOf(loaded).length &&
    members.every(([name, part]) => Object.hasOwn(loaded, name) && isUnchanged(part, loaded[name], false))
  )
}

/** Whether the driver would read the column as an object that PostgreSQL does not take back. */
export function isReadAsText({ baseType }: Column): boolean {
  return /^(interval|point|circle)\b/.test(baseType)
}

/**
 * The JSON from which `json_to_recordset` makes the value of the column.
 * @throws for a value that would lose its content
 */
export function cellOf({ baseType }: Column, value: unknown): string {
  if (/^jsonb?(\[\])?$/.test(baseType)) return JSON.stringify(value, withContent)
  return JSON.stringify(literalOf(value), withContent)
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
  // What the serializer `json` makes of a Buffer.
  const { type, data } = Object(value)
  return type === 'Buffer' && Array.isArray(data) ? Buffer.from(data) : undefined
}

/** `JSON.stringify` would write a Map as `{}`, and a function as nothing. */
function withContent(_name: string, part: unknown): unknown {
  const form = typeof part === 'object' && part !== null ? formOf(part) : typeof part
  if (/^(map|set|regExp|error|arrayBuffer|dataView|function|symbol)$/.test(form))
    throw new TypeError(`a value of the kind ${form} has no JSON form`)
  return part
}
