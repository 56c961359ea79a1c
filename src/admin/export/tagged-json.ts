/**
 * Represents JavaScript values as readable JSON. Values that JSON supports are written unchanged. All others become an
 * object with one member, whose name begins with `$` and gives the type:
 *
 * | value | JSON |
 * |---|---|
 * | `undefined` | `{"$undefined":true}` |
 * | NaN, ∞, −∞, −0 | `{"$number":"NaN"}`, `"Infinity"`, `"-Infinity"`, `"-0"` |
 * | BigInt | `{"$bigint":"12345678901234567890"}` |
 * | Date | `{"$date":"2026-01-31T12:00:00.000Z"}`; an invalid one `{"$date":null}` |
 * | Map | `{"$map":[[key,value],…]}` |
 * | Set | `{"$set":[item,…]}` |
 * | Uint8Array, Buffer | `{"$bytes":"base64"}`, `{"$buffer":"base64"}` |
 * | other typed arrays, ArrayBuffer, DataView | `{"$Float32Array":"base64"}`: its bytes, little-endian |
 * | an object with one member whose name begins with `$` | the same with one `$` more: `{"$$date":1}` is `{"$date":1}` |
 *
 * Other values have no such form: cycles, shared references, sparse arrays, RegExp, Error, deep nesting. The caller can
 * write their stored bytes instead.
 */

import { TYPED_ARRAYS } from '../../client/codecs/value-form.ts'
import { serializationError } from '../../kernel/errors.ts'
import { parseTimeMs } from './times.ts'

/** The result of `toTaggedJson` for a value that tagged JSON cannot represent. */
export const NO_FORM: unique symbol = Symbol('no form')

/**
 * The maximum nesting depth of a value that is converted to JSON. The limit for reading is higher, because one
 * container, such as a Map, may take three levels of JSON.
 */
const DEPTH_MAX = 64
const READ_DEPTH_MAX = 4 * DEPTH_MAX

type ViewClass = new (buffer: ArrayBuffer) => ArrayBufferView

/**
 * The typed array and DataView classes, by name. Uint8Array and Buffer are left out, because they have the short tags
 * `$bytes` and `$buffer`.
 */
const VIEWS: Readonly<Record<string, ViewClass>> = Object.fromEntries(
  [...TYPED_ARRAYS, DataView]
    .filter((view) => view !== Uint8Array)
    .map((view) => [view.name, view as ViewClass]),
)
const VIEW_NAMES: ReadonlyMap<object, string> = new Map(
  Object.entries(VIEWS).map(([name, view]) => [view.prototype as object, name]),
)

/** @returns a value for JSON.stringify, or NO_FORM */
export function toTaggedJson(value: unknown): unknown {
  try {
    return write(value, 0, new Set())
  } catch (error) {
    if (error === NO_FORM_FOUND) return NO_FORM
    throw error
  }
}

/**
 * Restores a value from the output of `toTaggedJson`.
 * @throws CacheError SERIALIZATION if the JSON does not represent a valid value
 */
export function fromTaggedJson(json: unknown): unknown {
  return read(json, 0)
}

const NO_FORM_FOUND = new Error('no form')

/**
 * @param seen the objects that were already written. A repeated object is refused, because it would be restored as two
 * separate objects.
 */
function write(value: unknown, depth: number, seen: Set<object>): unknown {
  switch (typeof value) {
    case 'string':
    case 'boolean':
      return value
    case 'number':
      return writeNumber(value)
    case 'undefined':
      return { $undefined: true }
    case 'bigint':
      return { $bigint: String(value) }
    case 'object':
      return value === null ? null : writeObject(value, depth, seen)
    default:
      throw NO_FORM_FOUND
  }
}

function writeNumber(value: number): unknown {
  if (Object.is(value, -0)) return { $number: '-0' }
  return Number.isFinite(value) ? value : { $number: String(value) }
}

function writeObject(value: object, depth: number, seen: Set<object>): unknown {
  if (depth === DEPTH_MAX || seen.has(value)) throw NO_FORM_FOUND
  seen.add(value)
  const prototype = Object.getPrototypeOf(value)
  if (Array.isArray(value)) return writeArray(value, depth, seen)
  if (prototype === Object.prototype) return writeRecord(value as Record<string, unknown>, depth, seen)
  if (prototype === Date.prototype) {
    const date = value as Date
    return { $date: Number.isNaN(date.getTime()) ? null : date.toISOString() }
  }
  if (prototype === Map.prototype) {
    const pairs = [...(value as Map<unknown, unknown>)]
    return { $map: pairs.map(([key, item]) => [write(key, depth + 1, seen), write(item, depth + 1, seen)]) }
  }
  if (prototype === Set.prototype) {
    return { $set: [...(value as Set<unknown>)].map((item) => write(item, depth + 1, seen)) }
  }
  return writeBytes(value, prototype)
}

function writeArray(array: readonly unknown[], depth: number, seen: Set<object>): unknown[] {
  const written: unknown[] = []
  for (let i = 0; i < array.length; i++) {
    if (!(i in array)) throw NO_FORM_FOUND
    written.push(write(array[i], depth + 1, seen))
  }
  return written
}

function writeRecord(record: Record<string, unknown>, depth: number, seen: Set<object>): object {
  const keys = Object.keys(record)
  const [first] = keys
  const looksLikeTag = keys.length === 1 && first?.startsWith('$') === true
  const written = {}
  for (const key of keys) define(written, looksLikeTag ? `$${key}` : key, write(record[key], depth + 1, seen))
  return written
}

function writeBytes(value: object, prototype: object): object {
  if (value instanceof ArrayBuffer) return { $ArrayBuffer: Buffer.from(value).toString('base64') }
  if (!ArrayBuffer.isView(value)) throw NO_FORM_FOUND
  const { buffer, byteOffset, byteLength } = value
  const base64 = Buffer.from(buffer, byteOffset, byteLength).toString('base64')
  if (prototype === Buffer.prototype) return { $buffer: base64 }
  if (prototype === Uint8Array.prototype) return { $bytes: base64 }
  const name = VIEW_NAMES.get(prototype)
  if (name === undefined) throw NO_FORM_FOUND
  return { [`$${name}`]: base64 }
}

function read(json: unknown, depth: number): unknown {
  if (typeof json !== 'object' || json === null) return json
  if (depth > READ_DEPTH_MAX)
    throw serializationError(`the value is nested deeper than ${READ_DEPTH_MAX} levels`)
  if (Array.isArray(json)) return json.map((item) => read(item, depth + 1))
  const record = json as Record<string, unknown>
  const keys = Object.keys(record)
  const [first] = keys
  const isTagged = keys.length === 1 && first?.startsWith('$') === true
  if (isTagged && !first.startsWith('$$')) return readTagged(first, record[first], depth)
  const value = {}
  for (const key of keys) define(value, isTagged ? key.slice(1) : key, read(record[key], depth + 1))
  return value
}

function readTagged(tag: string, content: unknown, depth: number): unknown {
  switch (tag) {
    case '$undefined':
      return undefined
    case '$number': {
      const special = ['NaN', 'Infinity', '-Infinity', '-0'].find((name) => name === content)
      if (special === undefined)
        throw serializationError('$number must be "NaN", "Infinity", "-Infinity" or "-0"')
      return Number(special)
    }
    case '$bigint':
      if (typeof content !== 'string' || !/^-?\d+$/.test(content))
        throw serializationError('$bigint must be a string of digits')
      return BigInt(content)
    case '$date':
      return new Date(content === null ? Number.NaN : parseTimeMs(content, '$date'))
    case '$map':
      if (!Array.isArray(content) || !content.every((pair) => Array.isArray(pair) && pair.length === 2))
        throw serializationError('$map must be an array of [key, value] pairs')
      return new Map(content.map(([key, item]) => [read(key, depth + 2), read(item, depth + 2)]))
    case '$set':
      if (!Array.isArray(content)) throw serializationError('$set must be an array')
      return new Set(content.map((item) => read(item, depth + 1)))
    default:
      return readBytes(tag, content)
  }
}

function readBytes(tag: string, content: unknown): unknown {
  const name = tag.slice(1)
  const view = Object.hasOwn(VIEWS, name) ? VIEWS[name] : undefined
  if (view === undefined && !['$buffer', '$bytes', '$ArrayBuffer'].includes(tag)) {
    throw serializationError(
      `${JSON.stringify(tag)} is not a known type tag; write an object with this single property as {${JSON.stringify(`$${tag}`)}: …}`,
    )
  }
  const bytes = bytesOf(content, tag)
  if (tag === '$buffer') return bytes
  // Copy the bytes into a new buffer, because typed arrays need aligned elements.
  const copy = new Uint8Array(bytes)
  if (tag === '$bytes') return copy
  if (view === undefined) return copy.buffer
  try {
    return new view(copy.buffer)
  } catch {
    throw serializationError(`${copy.length} bytes are not a multiple of the element size of ${tag}`)
  }
}

/** @throws CacheError SERIALIZATION unless the text is complete, canonical base64 */
export function bytesOf(base64: unknown, what: string): Buffer {
  const bytes = typeof base64 === 'string' ? Buffer.from(base64, 'base64') : undefined
  if (bytes === undefined || bytes.toString('base64') !== base64)
    throw serializationError(`${what} is not valid base64`)
  return bytes
}

/** Defines an own property, which works even if the key is `__proto__`. */
function define(target: object, key: string, value: unknown): void {
  Object.defineProperty(target, key, { value, enumerable: true, writable: true, configurable: true })
}
