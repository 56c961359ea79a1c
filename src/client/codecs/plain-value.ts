/**
 * Decides which values MessagePack (as msgpackr writes it) represents exactly. All others (Map, Set, −0, cycles,
 * strings with lone surrogates, …) are written as a value graph, which is slower.
 *
 * plain-writer.ts applies the same rules while it writes. This check is for the values that it leaves to msgpackr.
 */

import { isArrayPrototype, isRecordPrototype } from './value-form.ts'

/** Deeper values are written as a value graph, which does not recurse. */
export const DEPTH_MAX = 64
/**
 * The most objects and array items in a plain value. A value with more parts is either huge or refers to the same
 * objects many times.
 */
export const PARTS_MAX = 1_000_000

/** How many more objects and array items the running `isPlain` call may visit. */
let partsLeft = 0

/** Whether `value` can be written as plain MessagePack. Also false for values that cannot be stored at all. */
export function isPlain(value: unknown): boolean {
  partsLeft = PARTS_MAX
  return isPlainAtDepth(value, 0)
}

/** MessagePack's integers cannot express −0. */
export function isNegativeZero(value: number): boolean {
  return value === 0 && 1 / value < 0
}

function isPlainAtDepth(value: unknown, depth: number): boolean {
  switch (typeof value) {
    case 'string':
      return value.isWellFormed()
    case 'number':
      return value !== 0 || !isNegativeZero(value)
    case 'object':
      return value === null || isPlainObject(value, depth)
    case 'boolean':
    case 'undefined':
    case 'bigint':
      return true
    default:
      return false
  }
}

function isPlainObject(value: object, depth: number): boolean {
  if (depth === DEPTH_MAX || --partsLeft < 0) return false
  const prototype = Object.getPrototypeOf(value)
  if (prototype === Object.prototype) return hasPlainMembers(value, depth)
  if (Array.isArray(value)) {
    if (!isArrayPrototype(prototype) || isRegExpMatch(value)) return false
    partsLeft -= value.length
    for (let i = 0; i < value.length; i++) {
      const item: unknown = value[i]
      if (item === undefined && !(i in value)) return false
      if (!isPlainAtDepth(item, depth + 1)) return false
    }
    return true
  }
  if (isLeafObject(value)) return true
  return (prototype === null || isRecordPrototype(prototype)) && hasPlainMembers(value, depth)
}

/**
 * Whether an array is a RegExp match, whose named members MessagePack would lose. Other arrays are not checked for
 * named members, because that would take as long as encoding them.
 */
export function isRegExpMatch(array: readonly unknown[]): boolean {
  return typeof array[0] === 'string' && 'groups' in array
}

/** Date, Buffer and typed arrays: objects that MessagePack represents exactly. */
export function isLeafObject(value: object): boolean {
  const prototype = Object.getPrototypeOf(value)
  if (prototype === Date.prototype || prototype === Buffer.prototype) return true
  return TYPED_ARRAY_PROTOTYPES.has(prototype)
}

function hasPlainMembers(value: object, depth: number): boolean {
  const record = value as Record<string, unknown>
  for (const key in record) {
    if (key === '__proto__' || !key.isWellFormed() || !Object.hasOwn(record, key)) return false
    if (!isPlainAtDepth(record[key], depth + 1)) return false
  }
  return true
}

const TYPED_ARRAY_PROTOTYPES: ReadonlySet<object> = new Set([
  Int8Array.prototype,
  Uint8Array.prototype,
  Uint8ClampedArray.prototype,
  Int16Array.prototype,
  Uint16Array.prototype,
  Int32Array.prototype,
  Uint32Array.prototype,
  Float32Array.prototype,
  Float64Array.prototype,
  BigInt64Array.prototype,
  BigUint64Array.prototype,
])
