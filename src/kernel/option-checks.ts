/**
 * The option checks that all entry points share. No property of an options object is ignored silently.
 *
 * Use `refuseUnknown` for a new options object. If a published release has accepted unknown properties in an object,
 * use `warnOfUnknown` instead, so that existing programs keep working. Properties that are `undefined` are skipped. No
 * message quotes the value of an unknown property, because it may be a secret. The options of the client's calls have
 * their own check (client/options/call-options.ts).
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

/**
 * Throws for a truthy value that is not a boolean. The caller probably meant to enable the option, but only `true`
 * enables it.
 */
export function checkFlag(value: unknown, name: string): void {
  if (value && value !== 'false') checkType(value, name, 'boolean')
}

/**
 * Warns that a flag is ignored because its value is truthy but not `true`. Use this function instead of `checkFlag`,
 * which throws, if the call still works with the flag off.
 */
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

/**
 * Converts a time limit to milliseconds. An invalid limit causes only a warning, because the call works with its
 * default. For example, a `close` that is used as a signal handler receives 'SIGTERM' as its limit.
 */
export function timeLimitMs(limit: Duration, defaultMs: number): number {
  try {
    return typeof limit === 'number' ? limit : Number(String(limit)) || parseDurationMs(limit)
  } catch {
    ignoredArguments.warn(`a time limit was ignored, because it is ${shown(limit)}; give milliseconds`)
    return defaultMs
  }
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
  if (typeof value === 'string' || isTemporalDuration(value)) return JSON.stringify(value)
  return Object(value) === value ? `of type ${typeof value}` : String(value)
}
