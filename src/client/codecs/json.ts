/**
 * The serializer `json`. It converts values as `JSON.stringify` does, so a Date becomes a string and a function is left
 * out. But it refuses an object whose whole content would be lost, such as a Map or a Response, which would become `{}`.
 *
 * Only a value whose text contains `{}` is searched for such objects. A search of every value would also find the lost
 * getters of instances that have members, but it would make encoding about a fifth slower.
 */

import { CacheError } from '../../kernel/errors.ts'
import { LostGetters } from './lost-getters.ts'
import { DEPTH_MAX } from './plain-value.ts'
import {
  getterRefusalOf,
  notJsonRefusalOf,
  opaqueRefusalOf,
  pathStepTo,
  type Refusal,
  unconditionalRefusalOf,
  unstorableError,
} from './unstorable.ts'
import { formOf } from './value-form.ts'

/** @throws CacheError SERIALIZATION */
export function toJson(value: unknown): string {
  let text: string | undefined
  try {
    text = JSON.stringify(value)
    // A replacer makes `JSON.stringify` several times slower, so plain values with an empty object go without one.
    if (text?.includes('{}') && !holdsOnlyData(value, 0)) JSON.stringify(value, refusingReplacer())
  } catch (cause) {
    if (cause instanceof CacheError) throw cause
    throw new CacheError('SERIALIZATION', `the value has no JSON form: ${String(cause)}`, { cause })
  }
  if (text !== undefined) return text
  throw new CacheError(
    'SERIALIZATION',
    `${typeof value} has no JSON form: store null, or use the msgpack serializer`,
  )
}

/** @throws CacheError SERIALIZATION */
export function fromJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new CacheError('SERIALIZATION', 'a stored value is not valid JSON', { cause })
  }
}

/**
 * Whether the value consists of primitives, plain objects, arrays and Dates. The depth limit ends a cycle. The function
 * reads `constructor`, which V8 does several times faster than `Object.getPrototypeOf`.
 */
function holdsOnlyData(value: unknown, depth: number): boolean {
  if (typeof value !== 'object') return typeof value !== 'function'
  return value === null || (depth < DEPTH_MAX && membersHoldOnlyData(value, depth + 1))
}

function membersHoldOnlyData(value: object, depth: number): boolean {
  const type = value.constructor
  if (type === Object) {
    const record = value as Readonly<Record<string, unknown>>
    for (const key in record) if (!holdsOnlyData(record[key], depth)) return false
    return true
  }
  if (type !== Array) return type === Date
  const items = value as readonly unknown[]
  for (let i = 0; i < items.length; i++) if (!holdsOnlyData(items[i], depth)) return false
  return true
}

/** Returns a replacer for one call of `JSON.stringify`. A replacer sees each part after the part's `toJSON` has run. */
function refusingReplacer(): (this: object, key: string, part: unknown) => unknown {
  const lostGetters = new LostGetters()
  const paths = new Map<object, string>()
  return function (key, part) {
    if (typeof part !== 'object' || part === null) return part
    const parentPath = paths.get(this)
    const path =
      parentPath === undefined
        ? 'the value'
        : parentPath + (Array.isArray(this) ? `[${key}]` : pathStepTo(key))
    const refusal = refusalOf(part, lostGetters)
    if (refusal !== undefined) throw unstorableError(path, refusal)
    paths.set(part, path)
    return part
  }
}

function refusalOf(part: object, lostGetters: LostGetters): Refusal | undefined {
  const form = formOf(part)
  if (form === 'record' || form === 'array' || Object.keys(part).length > 0) return undefined
  if (form === 'boxed') return typeof part.valueOf() === 'symbol' ? notJsonRefusalOf(part) : undefined
  if (form !== 'instance') return notJsonRefusalOf(part)
  return unconditionalRefusalOf(part) ?? opaqueRefusalOf(part) ?? getterRefusalOf(part, form, lostGetters)
}
