/**
 * Tells what kind of object a value is.
 *
 * `instanceof` is not enough, because each realm (a `vm` context, as in Jest) has its own built-in classes. Most
 * objects are recognised by their prototype, and only the others take the slower checks of `node:util`.
 */

import { types } from 'node:util'
import { builtInOf } from './built-ins.ts'

/**
 * The kinds of object. A `record` is a plain object. A `leaf` is a Date, Buffer or typed array. `boxed` is a wrapped
 * primitive such as `new String('a')`. A `builtIn` has a class of built-ins.ts. An `instance` is an object of any other
 * class.
 */
export type Form =
  | 'array'
  | 'record'
  | 'map'
  | 'set'
  | 'regExp'
  | 'error'
  | 'arrayBuffer'
  | 'dataView'
  | 'leaf'
  | 'boxed'
  | 'builtIn'
  | 'instance'

type TypedArrayClass = new (buffer: ArrayBufferLike, byteOffset: number, length: number) => NodeJS.TypedArray

export const TYPED_ARRAYS: readonly TypedArrayClass[] = [
  Int8Array,
  Uint8Array,
  Uint8ClampedArray,
  Int16Array,
  Uint16Array,
  Int32Array,
  Uint32Array,
  Float32Array,
  Float64Array,
  BigInt64Array,
  BigUint64Array,
]
const TYPED_ARRAY_BY_NAME: ReadonlyMap<string, TypedArrayClass> = new Map(
  TYPED_ARRAYS.map((ctor) => [ctor.name, ctor]),
)

const FORM_BY_PROTOTYPE: ReadonlyMap<object | null, Form> = new Map<object | null, Form>([
  [null, 'record'],
  [Object.prototype, 'record'],
  [Map.prototype, 'map'],
  [Set.prototype, 'set'],
  [RegExp.prototype, 'regExp'],
  [ArrayBuffer.prototype, 'arrayBuffer'],
  [DataView.prototype, 'dataView'],
  [Date.prototype, 'leaf'],
  [Buffer.prototype, 'leaf'],
  ...TYPED_ARRAYS.map((ctor) => [ctor.prototype as object, 'leaf'] as const),
])

/** Reads the class name that a typed array has, whatever its prototype says. */
const readTypedArrayName = Object.getOwnPropertyDescriptor(
  Object.getPrototypeOf(Uint8Array.prototype),
  Symbol.toStringTag,
)?.get as (this: object) => string

export function formOf(value: object): Form {
  if (Array.isArray(value)) return 'array'
  return FORM_BY_PROTOTYPE.get(Object.getPrototypeOf(value) as object | null) ?? formByInspection(value)
}

/** Classifies objects whose prototype is not in FORM_BY_PROTOTYPE, such as those of subclasses or of another realm. */
function formByInspection(value: object): Form {
  if (isRecordPrototype(Object.getPrototypeOf(value) as object)) return 'record'
  if (value instanceof Error) return 'error'
  // All forms below have their own string tag. Most classes have none, so they skip those slower checks.
  if (Object.prototype.toString.call(value) === '[object Object]') return 'instance'
  // `instanceof` finds proxies that pass as a Map or Set, such as those of Vue.
  if (types.isMap(value) || value instanceof Map) return 'map'
  if (types.isSet(value) || value instanceof Set) return 'set'
  if (isError(value)) return 'error'
  if (types.isRegExp(value)) return 'regExp'
  if (types.isArrayBuffer(value)) return 'arrayBuffer'
  if (types.isDataView(value)) return 'dataView'
  if (types.isBoxedPrimitive(value)) return 'boxed'
  return builtInOf(value) === undefined ? 'instance' : 'builtIn'
}

/** Whether this is the `Object.prototype` of any realm. */
export function isRecordPrototype(prototype: object): boolean {
  return Object.getPrototypeOf(prototype) === null && Object.hasOwn(prototype, 'isPrototypeOf')
}

/** Whether this is the `Array.prototype` of any realm, which, unlike a subclass's prototype, is itself an array. */
export function isArrayPrototype(prototype: unknown): boolean {
  return prototype === Array.prototype || Array.isArray(prototype)
}

/** Whether the value is an error of any realm, including non-native errors such as DOMException. */
function isError(value: object): boolean {
  if (types.isNativeError(value)) return true
  return prototypesOf(value).some((prototype) => {
    const ctor = classOf(prototype)
    return ctor?.name === 'Error' && isNative(ctor)
  })
}

/** Whether the error is an instance of the built-in class with this name, in any realm. */
export function isErrorOfClass(error: object, name: 'DOMException' | 'SuppressedError'): boolean {
  return prototypesOf(error).some((prototype) => classOf(prototype)?.name === name)
}

/**
 * Converts a Date or typed array of another realm or of a subclass to the plain class of this realm. Returns undefined
 * for other objects, and for subclasses that define their own JSON form.
 */
export function toBuiltInLeaf(value: object): object | undefined {
  if (types.isDate(value)) {
    const isPlainDate = isNative(value.toISOString) && isNative(value.toJSON)
    return isPlainDate ? new Date(Date.prototype.getTime.call(value)) : undefined
  }
  if (!types.isTypedArray(value)) return undefined
  const { buffer, byteOffset, length } = value
  const name = readTypedArrayName.call(value)
  if (name === 'Uint8Array' && isBufferClass(value.constructor)) {
    return Buffer.from(buffer as ArrayBuffer, byteOffset, length)
  }
  if (typeof (value as { toJSON?: unknown }).toJSON === 'function') return undefined
  const ctor = TYPED_ARRAY_BY_NAME.get(name)
  return ctor === undefined ? undefined : new ctor(buffer, byteOffset, length)
}

/** Whether this is a Buffer class, including the polyfills for browsers. */
function isBufferClass(ctor: unknown): boolean {
  return typeof (ctor as { readonly isBuffer?: unknown } | undefined)?.isBuffer === 'function'
}

/** The prototypes of an object, without `Object.prototype`. */
export function prototypesOf(value: object): object[] {
  const chain: object[] = []
  let prototype = Object.getPrototypeOf(value) as object | null
  while (prototype !== null && !isRecordPrototype(prototype)) {
    chain.push(prototype)
    prototype = Object.getPrototypeOf(prototype) as object | null
  }
  return chain
}

/** The class to which a prototype belongs. */
export function classOf(prototype: object): { readonly name: string } | undefined {
  const ctor: unknown = Object.getOwnPropertyDescriptor(prototype, 'constructor')?.value
  return typeof ctor === 'function' && ctor.prototype === prototype ? ctor : undefined
}

/** Whether this is a function that is built into the JavaScript engine or an addon. */
export function isNative(ctor: unknown): boolean {
  return (
    typeof ctor === 'function' && /\{\s*\[native code\]\s*\}$/.test(Function.prototype.toString.call(ctor))
  )
}
