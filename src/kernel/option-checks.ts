/**
 * The checks of options that all entry points share. No member of an options object is ignored silently.
 *
 * A new object gets `refuseUnknown`. One that a release has accepted with any members gets `warnOfUnknown`, so that programs
 * keep working. Members that are `undefined` do not count, and no message quotes an unknown one's value: it may be a secret.
 * The options of the client's calls have a check of their own (client/options/call-options.ts).
 *
 * Whatever throws here throws a CacheError INVALID_ARGUMENT that names the option.
 */

import { invalidArgument } from './errors.ts'
import { type Duration, parseDurationMs } from './units.ts'

type NameOf<O> = O extends object ? keyof O : never

/** A list of literal names that does not compile if an option of `O` is missing. */
export type AllOf<O, N> = readonly N[] &
  ([NameOf<O>] extends [N] ? unknown : { missing: Exclude<NameOf<O>, N> })

const WARNINGS_MAX = 256

/** Warns of ignored arguments: once of each, and of at most 256. */
export class IgnoredArguments {
  readonly #reported = new Set<string>()

  get isFull(): boolean {
    return this.#reported.size >= WARNINGS_MAX
  }

  warn(message: string, id: string = message): void {
    if (this.#reported.has(id) || this.isFull) return
    this.#reported.add(id)
    process.emitWarning(message, { type: 'CacheWarning', code: 'RINGCACHE_IGNORED_ARGUMENT' })
  }
}

/** Of the whole process, because a program may create a client or a store for each request. */
export const ignoredArguments: IgnoredArguments = new IgnoredArguments()

export function refuseUnknown(options: unknown, known: readonly string[], what: string): void {
  if (typeof options === 'string') throw invalidArgument(`the options of ${what} must be an object`)
  if (isPromise(options)) throw invalidArgument(`the options of ${what} are a promise: await it`)
  const [name] = unknownOf(options, known, what)
  if (name !== undefined)
    throw invalidArgument(`${what} has no option ${JSON.stringify(name)}; there are: ${known.join(', ')}`)
}

export function warnOfUnknown<O, const N extends string>(options: O, known: AllOf<O, N>, what: string): void {
  for (const name of unknownOf(options, known, what))
    ignoredArguments.warn(`${what} ignored the option ${shown(name)}; it takes: ${known.join(', ')}`)
}

/** `value` is one of `choices`. */
export function oneOf<const T extends string>(value: unknown, name: string, choices: readonly T[]): T {
  if (choices.includes(value as T)) return value as T
  const quoted = choices.map((choice) => `'${choice}'`)
  throw invalidArgument(
    `${name} is ${shown(value)}; give ${quoted.slice(0, -1).join(', ')} or ${quoted.at(-1)}`,
  )
}

/** Both ends belong to the range, here and below. */
export function integerIn(value: number, name: string, min: number, max: number = Infinity): number {
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value
  throw invalidArgument(`${name} is ${shown(value)}; give an integer ${rangeOf(min, max)}`)
}

export function numberIn(value: number, name: string, min: number, max: number = Infinity): number {
  if (typeof value === 'number' && value >= min && value <= max) return value
  throw invalidArgument(`${name} is ${shown(value)}; give a number ${rangeOf(min, max)}`)
}

/** Returns milliseconds. */
export function durationIn(value: Duration, name: string, min: string, max?: string): number {
  const ms = parseDurationMs(value, name)
  if (ms >= parseDurationMs(min) && (max === undefined || ms <= parseDurationMs(max))) return ms
  const range = max === undefined ? `at least '${min}'` : `'${min}' to '${max}'`
  throw invalidArgument(`${name} is ${shown(value)}; give ${range}`)
}

export function checkType(value: unknown, name: string, type: 'boolean' | 'function' | 'string'): void {
  if (typeof value !== type)
    throw invalidArgument(`${name} must be ${type === 'boolean' ? 'true or false' : `a ${type}`}`)
}

/** Refuses a value that looks as if it switched an option on, although only `true` does. */
export function checkFlag(value: unknown, name: string): void {
  if (value && value !== 'false') checkType(value, name, 'boolean')
}

/** Like `checkFlag`, but only warns. It is for options without which the call still has its effect. */
export function warnOfFlag(value: unknown, name: string): void {
  if (value && value !== true) ignoredArguments.warn(`the option ${name} was ignored; give true or false`)
}

/** Whether the value can be meant as options. A promise, a Date, an array or an AbortSignal cannot. */
export function isOptionsObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return Object.prototype.toString.call(value) === '[object Object]'
}

/** Also recognizes the promises of libraries, such as the queries of a database client. */
export function isPromise(value: unknown): boolean {
  return typeof Object(value).then === 'function'
}

function unknownOf(options: unknown, known: readonly string[], what: string): string[] {
  if (options === undefined || options === null) return []
  if (typeof options === 'object' && !isPromise(options))
    return Object.keys(options).filter(
      (name) => !known.includes(name) && Reflect.get(options, name) !== undefined,
    )
  ignoredArguments.warn(
    `${what} ignored a ${isPromise(options) ? 'promise' : typeof options}; it takes an object with: ${known.join(', ')}`,
  )
  return []
}

function rangeOf(min: number, max: number): string {
  return max === Infinity ? `of at least ${min}` : `from ${min} to ${max}`
}

/** Describes a caller's value for an error message. It never throws, and does not show the content of objects. */
export function shown(value: unknown): string {
  if (isPromise(value)) return 'a promise that was not awaited'
  if (typeof value === 'string') return JSON.stringify(value)
  return Object(value) === value ? `of type ${typeof value}` : String(value)
}
