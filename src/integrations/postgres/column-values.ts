/** Keys and members as values of columns. */

import { types } from 'node:util'
import { formOf } from '../../client/codecs/value-form.ts'
import type { Column } from './catalog.ts'

export interface KeyType {
  /** The type of SQL that keys are compared as. */
  readonly sql: string
  /** Whether the column has a value that PostgreSQL prints as this key. So no two keys name the same row. */
  accepts(key: string): boolean
}

const INTEGER_BITS: Readonly<Record<string, number>> = { smallint: 16, integer: 32, bigint: 64 }
const INTEGER = /^(0|-?[1-9]\d*)$/
const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/
const TEXT = /^(?:text|character varying(?:\((\d+)\))?)$/

/** Undefined for a type that cannot hold keys. */
export function keyTypeOf({ baseType }: Column): KeyType | undefined {
  const bits = INTEGER_BITS[baseType]
  if (bits !== undefined)
    return {
      sql: baseType,
      accepts: (key) => INTEGER.test(key) && BigInt.asIntN(bits, BigInt(key)) === BigInt(key),
    }
  if (baseType === 'uuid') return { sql: baseType, accepts: (key) => UUID.test(key) }
  const text = TEXT.exec(baseType)
  if (text === null) return undefined
  const lengthMax = Number(text[1] ?? Infinity)
  return {
    sql: 'text',
    accepts: (key) => !key.includes('\0') && (key.length <= lengthMax || [...key].length <= lengthMax),
  }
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
  if (types.isUint8Array(value))
    return `\\x${Buffer.from(value.buffer, value.byteOffset, value.length).toString('hex')}`
  return value
}

/** The driver reads `date` and `timestamp` columns as local time, and these ignore the offset. */
function localTime(date: Date): string {
  const minutes = -Math.round(date.getTimezoneOffset())
  const offset = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16)
  const local = new Date(date.getTime() + minutes * 60_000).toISOString().slice(0, -1)
  return `${local}${minutes < 0 ? '-' : '+'}${offset}`
}

/** `JSON.stringify` would write a Map as `{}`, and a function as nothing. */
function withContent(_name: string, part: unknown): unknown {
  const form = typeof part === 'object' && part !== null ? formOf(part) : typeof part
  if (/^(map|set|regExp|error|arrayBuffer|dataView|function|symbol)$/.test(form))
    throw new TypeError(`a value of the kind ${form} has no JSON form`)
  return part
}
