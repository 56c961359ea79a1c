/**
 * Recognises objects whose content would be lost when they are stored: promises, streams, iterators, weak references,
 * and most objects of the platform, such as Response, Headers, Blob and Intl.NumberFormat.
 *
 * An instance of an application's class is stored as its own enumerable members, as in JSON. An instance that has none
 * is refused if there are signs that its content is elsewhere:
 *
 * - it has own members that are hidden (symbols, or not enumerable),
 * - its class is iterable, has private fields, or is built into the JavaScript engine or an addon.
 *
 * Any other instance without members is really empty, such as one of `class Empty {}`, and is accepted. An object
 * that would lose a getter is refused even if it has members (lost-getters.ts).
 */

import { types } from 'node:util'
import { CacheError } from '../../kernel/errors.ts'
import type { LostGetters } from './lost-getters.ts'
import { classOf, type Form, isNative, prototypesOf } from './value-form.ts'

export interface Refusal {
  /** The kind of object for the error message, with its article, such as `a Response`. */
  readonly what: string
  /** What to do instead. */
  readonly advice: string
}

/**
 * Finds private fields in the source text of a class, both in `#name` syntax and as compiled by TypeScript, esbuild and
 * Babel for older targets.
 */
const PRIVATE_FIELD =
  /[{};\n]\s*#[\p{ID_Start}$_][\p{ID_Continue}$]*\s*[=;}\n]|\b_\w+\.set\(this, |(?:__privateAdd|_classPrivateFieldInitSpec)\(this, (?!\w+_instances\b)/u

/** Returns a refusal for objects that cannot be stored even if they have a `toJSON`. */
export function unconditionalRefusalOf(value: object): Refusal | undefined {
  if (types.isPromise(value) || typeof (value as { then?: unknown }).then === 'function') {
    return { what: kindWithArticle(value), advice: 'await it first' }
  }
  if (!(Symbol.toStringTag in value)) return undefined
  const isUnreadable = types.isWeakMap(value) || types.isWeakSet(value) || types.isSharedArrayBuffer(value)
  return isUnreadable ? { what: kindWithArticle(value), advice: 'leave it out or convert it' } : undefined
}

/** Returns the refusal for an object that has the prototype of a Date or typed array, but not its content. */
export function imitationRefusalOf(value: object): Refusal {
  if (types.isProxy(value)) return { what: 'a Proxy', advice: 'store the object behind it' }
  return { what: `${kindWithArticle(value)} without content`, advice: 'leave it out or convert it' }
}

/** Returns a refusal if storing this class instance as its enumerable members would lose its content. */
export function opaqueRefusalOf(value: object): Refusal | undefined {
  return isOpaque(value) ? { what: kindWithArticle(value), advice: adviceFor(value) } : undefined
}

/** Returns a refusal if the object would lose one of its getters. */
export function getterRefusalOf(value: object, form: Form, lostGetters: LostGetters): Refusal | undefined {
  const name = lostGetters.find(value, form)
  if (name === undefined) return undefined
  // The `toJSON` of an error or a collection is not called.
  const advice =
    form === 'instance' ? 'store plain data, or give its class a toJSON method' : 'store plain data'
  return { what: `${kindWithArticle(value)} with the getter ${name}`, advice }
}

/** Returns the refusal for an object whose content JSON cannot hold. */
export function notJsonRefusalOf(value: object): Refusal {
  return { what: kindWithArticle(value), advice: 'convert it to JSON data, or use the msgpack serializer' }
}

/** Builds the error for a refusal. @param path where the object is, such as `the value.user.photo` */
export function unstorableError(path: string, { what, advice }: Refusal): CacheError {
  return new CacheError('SERIALIZATION', `${path} is ${what}, which can't be stored: ${advice}`)
}

/** Formats a member name as a step of a path: `.name` or `["other name"]`. */
export function pathStepTo(key: string): string {
  return /^[\p{L}_$][\p{L}\p{N}_$]*$/u.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`
}

function isOpaque(value: object): boolean {
  // The supported typed arrays never get here, so any typed array here would come back as an object.
  const hasStringTag = Symbol.toStringTag in value
  if (hasStringTag && (types.isTypedArray(value) || prototypesOf(value).some(isBuiltInPrototype))) return true
  if (Object.keys(value).length > 0) return isStream(value)
  return Reflect.ownKeys(value).length > 0 || prototypesOf(value).some(hidesContent)
}

/**
 * Whether the prototype belongs to a built-in class, such as Response. Built-in classes have a constant
 * `Symbol.toStringTag`, while application classes have a getter or none. EventTarget is exempt, as it hides no content.
 */
function isBuiltInPrototype(prototype: object): boolean {
  const tag: unknown = Object.getOwnPropertyDescriptor(prototype, Symbol.toStringTag)?.value
  return tag !== undefined && tag !== 'EventTarget'
}

/** Recognises Node.js streams, which have enumerable members that do not hold their content. */
function isStream(value: object): boolean {
  const { pipe, on } = value as { pipe?: unknown; on?: unknown }
  return typeof pipe === 'function' && typeof on === 'function'
}

function hidesContent(prototype: object): boolean {
  if (Object.hasOwn(prototype, Symbol.iterator) || Object.hasOwn(prototype, Symbol.asyncIterator)) return true
  const ownerClass = classOf(prototype)
  return (
    ownerClass !== undefined &&
    (isNative(ownerClass) || PRIVATE_FIELD.test(Function.prototype.toString.call(ownerClass)))
  )
}

function adviceFor(value: object): string {
  const { arrayBuffer } = value as { arrayBuffer?: unknown }
  if (typeof arrayBuffer === 'function') return 'store what its text() or arrayBuffer() resolves to'
  if (Symbol.iterator in value) return 'store its items, [...it]'
  if (Symbol.asyncIterator in value) return 'read it, and store what it yields'
  if (prototypesOf(value).some(isBuiltInPrototype)) return 'leave it out or convert it'
  return 'store its content, or give its class a toJSON method'
}

/** The name of an object's kind, with its article. */
function kindWithArticle(value: object): string {
  const tag = Object.prototype.toString.call(value).slice(8, -1)
  const ownerClass: unknown = value.constructor
  const name = tag === 'Object' && typeof ownerClass === 'function' ? ownerClass.name : tag
  return `${/^[AEIO]/i.test(name) ? 'an' : 'a'} ${name || 'object'}`
}
