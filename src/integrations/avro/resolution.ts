/**
 * Implements "Schema Resolution" of the Avro specification for a single value. The reader's schema needs to know only
 * the union branches, enum symbols and items that occur in that value.
 */

import type avsc from 'avsc'
import { ValueMismatch } from '../../client/codecs/value-format.ts'

/**
 * An avsc type with the properties of all kinds of types combined. At run time, a type has only the properties of its
 * own kind.
 */
type Type = avsc.Type & {
  readonly types: readonly Type[]
  readonly fields: readonly (avsc.types.Field & { readonly type: Type })[]
  readonly itemsType: Type
  readonly valuesType: Type
  readonly symbols: readonly string[]
  readonly default?: string
  readonly size?: number
}

const PROMOTIONS: Readonly<Record<string, readonly string[]>> = {
  int: ['long', 'float', 'double'],
  long: ['float', 'double'],
  float: ['double'],
  string: ['bytes'],
  bytes: ['string'],
}

/**
 * Converts a value from the writer's type (`from`) to the reader's type (`to`). Unions in the value must be in avsc's
 * wrapped form, `{ branchName: value }`.
 * @param place names the value in error messages
 * @throws ValueMismatch
 */
export function resolved(value: unknown, from: avsc.Type, to: avsc.Type, place: string): unknown {
  const [writer, reader] = [from as Type, to as Type]
  if (kindOf(writer) === 'union') {
    const [name, inner] = Object.entries(value ?? { null: null })[0] ?? []
    return resolved(inner, writer.types.find(({ branchName }) => branchName === name) as Type, reader, place)
  }
  const choices = kindOf(reader) === 'union' ? reader.types : [reader]
  const match =
    choices.find((one) => matches(writer, one, String)) ??
    choices.find((one) => matches(writer, one, unqualified))
  if (match === undefined) throw mismatch(`${place} has the type ${writer.branchName}`)
  const result = converted(value, writer, match, place)
  return reader.typeName === 'union:wrapped' && result !== null ? match.wrap(result) : result
}

function matches(writer: Type, reader: Type, nameOf: (name: string) => string): boolean {
  if (kindOf(writer) !== kindOf(reader)) return PROMOTIONS[kindOf(writer)]?.includes(kindOf(reader)) ?? false
  if (writer.name === undefined) return true
  const names = [reader.name ?? '', ...(reader.aliases ?? [])].map(nameOf)
  return writer.size === reader.size && names.includes(nameOf(writer.name))
}

function converted(value: unknown, writer: Type, reader: Type, place: string): unknown {
  switch (kindOf(reader)) {
    case 'record':
      return record(value as Record<string, unknown>, writer, reader)
    case 'array':
      return (value as unknown[]).map((item) => resolved(item, writer.itemsType, reader.itemsType, place))
    case 'map':
      return Object.fromEntries(
        Object.entries(value as object).map(([name, member]) => [
          name,
          resolved(member, writer.valuesType, reader.valuesType, place),
        ]),
      )
    case 'enum':
      if (reader.symbols.includes(value as string)) return value
      if (reader.default !== undefined) return reader.default
      throw mismatch(`${place} has the symbol ${value}`)
    case 'float':
    case 'double':
      return Number(value)
    case 'string':
      return String(value)
    case 'bytes':
      return typeof value === 'string' ? Buffer.from(value) : value
    default:
      return value
  }
}

function record(value: Record<string, unknown>, writer: Type, reader: Type): object {
  const members = reader.fields.map((field) => {
    const place = `${reader.name}.${field.name}`
    const [written, second] = writer.fields.filter(
      ({ name }) => name === field.name || field.aliases.includes(name),
    )
    if (second !== undefined) throw mismatch(`${place} matches two fields`)
    const member = written
      ? resolved(value[written.name], written.type, field.type, place)
      : field.defaultValue()
    if (member === undefined) throw mismatch(`${place} is missing and has no default`)
    return [field.name, member]
  })
  return Object.fromEntries(members)
}

/**
 * Returns the Avro kind of a type. Normalizes avsc's names `abstract:long`, `union:wrapped` and `union:unwrapped`, and
 * treats an error type as a record.
 */
function kindOf({ typeName }: Type): string {
  if (typeName.startsWith('union')) return 'union'
  return typeName === 'abstract:long' ? 'long' : typeName === 'error' ? 'record' : typeName
}

function unqualified(name: string): string {
  return name.slice(name.lastIndexOf('.') + 1)
}

function mismatch(problem: string): ValueMismatch {
  return new ValueMismatch(`the stored value does not resolve to the Avro schema: ${problem}`)
}
