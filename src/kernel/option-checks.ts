/**
 * The option checks that all entry points share. No property of an options object is ignored silently.
 *
 * A call that changes something refuses unknown and wrong options, and a read may warn of them instead. Properties that
 * are `undefined` are skipped. No message quotes the value of an unknown property, because it may be a secret. The
 * options of the client's calls have their own check (client/options/call-options.ts).
 *
 * Every error thrown here is a CacheError INVALID_ARGUMENT that names the option.
 */

import { invalidArgument } from './errors.ts'
import { type Duration, isTemporalDuration, parseDurationMs } from './units.ts'

type NameOf<O> = O extends object ? keyof O : never

/** The type of a list that must name every option of `O`. Omitting an option causes a compile error. */
export type AllOf<O, N> = readonly N[] &
  ([NameOf<O>] extends [N] ? unknown : { missing: Exclude<NameOf<O>, N> })

const WARNINGS_MAX = 256

/** Emits one warning per distinct ignored argument, up to a total of 256 warnings. */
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

/**
 * The instance that the whole process shares, so that warnings are not repeated if a program creates a client or store
 * per request.
 */
export const ignoredArguments: IgnoredArguments = new IgnoredArguments()

export function refuseUnknown<O, const N extends string>(options: O, known: AllOf<O, N>, what: string): void {
  if (options === undefined || options === null) return
  if (isPromise(options)) throw invalidArgument(`the options of ${what} are a promise: await it`)
  if (typeof options !== 'object') throw invalidArgument(`the options of ${what} must be an object`)
  const [name] = unknownOf(options, known)
  if (name !== undefined)
    throw invalidArgument(`${what} has no option ${JSON.stringify(name)}; there are: ${known.join(', ')}`)
}

/** Warns of unknown options. It is only for reads, and for objects whose properties another library defines. */
export function warnOfUnknown<O, const N extends string>(options: O, known: AllOf<O, N>, what: string): void {
  if (isPromise(options)) throw invalidArgument(`the options of ${what} are a promise: await it`)
  for (const name of unknownOf(Object(options), known))
    ignoredArguments.warn(`${what} ignored the option ${shown(name)}; it takes: ${known.join(', ')}`)
}

/** Returns `value` if it is one of `choices`, and throws otherwise. */
export function oneOf<const T extends string>(value: unknown, name: string, choices: readonly T[]): T {
  if (choices.includes(value as T)) return value as T
  const quoted = choices.map((choice) => `'${choice}'`)
  throw invalidArgument(
    `${name} is ${shown(value)}; give ${quoted.slice(0, -1).join(', ')} or ${quoted.at(-1)}`,
  )
}

/** Checks that `value` is an integer from `min` to `max`. Both bounds are inclusive, as in the other range checks. */
export function integerIn(value: number, name: string, min: number, max: number = Infinity): number {
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value
  throw invalidArgument(`${name} is ${shown(value)}; give an integer ${rangeOf(min, max)}`)
}

export function numberIn(value: number, name: string, min: number, max: number = Infinity): number {
  if (typeof value === 'number' && value >= min && value <= max) return value
  throw invalidArgument(`${name} is ${shown(value)}; give a number ${rangeOf(min, max)}`)
}

/** Checks that the duration is within the range, and returns it in milliseconds. */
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

/** Checks an optional flag. */
export function checkFlag(value: unknown, name: string): void {
  checkType(value ?? false, name, 'boolean')
}

/** Warns that a flag of a read is ignored because its value is truthy but not `true`. */
export function warnOfFlag(value: unknown, name: string): void {
  if (value && value !== true) ignoredArguments.warn(`the option ${name} was ignored; give true or false`)
}

/**
 * Returns whether the value can be an options object. The result is false for promises, Dates, arrays and AbortSignals.
 */
export function isOptionsObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return Object.prototype.toString.call(value) === '[object Object]'
}

/** Returns whether the value is a promise or another thenable, such as a query of a database client. */
export function isPromise(value: unknown): boolean {
  return typeof Object(value).then === 'function'
}

/** Throws if one of the named values is a promise, which means that the caller forgot an `await`. */
export function checkAwaited(values: object): void {
  for (const [name, value] of Object.entries(values))
    if (isPromise(value)) throw invalidArgument(`${name} is ${shown(value)}`)
}

/** Returns whether the value is the name of a signal, which a `close` receives if it is used as a signal handler. */
export function isSignalName(value: unknown): boolean {
  return typeof value === 'string' && value.startsWith('SIG')
}

/** Converts a time limit, which may be `Infinity`, to milliseconds. */
export function timeLimitMs(limit: Duration): number {
  return limit === Infinity ? limit : parseDurationMs(limit, 'the time limit')
}

function unknownOf(options: object, known: readonly string[]): string[] {
  return Object.keys(options).filter(
    (name) => !known.includes(name) && Reflect.get(options, name) !== undefined,
  )
}

function rangeOf(min: number, max: number): string {
  return max === Infinity ? `of at least ${min}` : `from ${min} to ${max}`
}

/** Describes a caller's value for an error message. It never throws, and does not show the content of objects. */
export function shown(value: unknown): string {
  if (isPromise(value)) return 'a promise that was not awaited'
  if (typeof value === 'string' || isTemporalDuration(value)) return JSON.stringify(value)
  return Object(value) === value ? `of type ${typeof value}` : String(value)
}
