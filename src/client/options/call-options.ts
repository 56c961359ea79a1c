/**
 * Checks the options of every call.
 *
 * A call that changes something refuses unknown options, and an options argument that is not an object. Reads ignore
 * whatever they cannot use, with one warning for each ignored option.
 *
 * The check costs one look-up for each option that the caller passes.
 */

import { type CacheError, invalidArgument } from '../../kernel/errors.ts'
import { IgnoredArguments, isOptionsObject } from '../../kernel/option-checks.ts'
import { editDistance } from '../../kernel/text/edit-distance.ts'
import { checkSignal } from '../calls/signals.ts'
import {
  display,
  normalizeOptionName,
  type Suggestion,
  suggestionForOption,
  suggestionsForArguments,
} from './foreign-options.ts'
import { type Method, OPTIONS_BY_METHOD, SINGLE_KEY_METHODS, STRICT_METHOD_OPTIONS } from './methods.ts'

/** One to fifteen minutes, an hour and a day. */
const USUAL_SECONDS: ReadonlySet<number> = new Set([60, 120, 300, 600, 900, 3600, 86_400])

const PARTIAL_CLEAR_ADVICE = 'mdelete(keys) or mdelete(cache.scan(pattern)) for some of the entries'
const PATTERN_ADVICE = 'the first argument for the pattern'

/** Options that other libraries have for one particular method, each with the advice on what to use instead. */
const ADVICE_BY_METHOD: Readonly<Partial<Record<Method, Readonly<Record<string, string>>>>> = {
  clear: {
    pattern: PARTIAL_CLEAR_ADVICE,
    match: PARTIAL_CLEAR_ADVICE,
    prefix: PARTIAL_CLEAR_ADVICE,
    key: PARTIAL_CLEAR_ADVICE,
    keys: PARTIAL_CLEAR_ADVICE,
    tag: PARTIAL_CLEAR_ADVICE,
    tags: PARTIAL_CLEAR_ADVICE,
  },
  scan: { pattern: PATTERN_ADVICE, match: PATTERN_ADVICE, count: 'batchSize' },
  keys: { pattern: PATTERN_ADVICE, match: PATTERN_ADVICE, count: 'batchSize' },
}

/** Option names with which callers try to protect an entry, normalised by `normalizeOptionName`. */
const SECURITY_OPTION_NAMES: ReadonlySet<string> = new Set([
  'accesscontrol',
  'acl',
  'roles',
  'encryption',
  'encrypt',
  'encrypted',
])

/** Each client has one instance, so that its regions do not repeat a warning. */
export class CallOptionsCheck {
  /** False if the durations come from a protocol that names their unit, such as gRPC's `ttl_ms` or Redis's `PX`. */
  suspectsSeconds = true
  #wasTtlSuspect = false
  readonly #warnings = new IgnoredArguments()
  /** The unknown members of each read that have been warned about, and need no further check. */
  readonly #ignoredNames: Partial<Record<Method, Set<string>>> = {}

  /**
   * Returns the options to use; `undefined` if there are none.
   * @throws CacheError INVALID_ARGUMENT that says what to write instead.
   */
  check<T extends object>(method: Method, options: T | null | undefined): T | undefined {
    if (options === undefined || options === null) return undefined
    if (typeof options !== 'object') return this.#handleNonOptions(method, options)
    const knownNames = OPTIONS_BY_METHOD[method]
    let isEmpty = true
    for (const name in options) {
      isEmpty = false
      if (knownNames.has(name) || this.#ignoredNames[method]?.has(name) === true) continue
      if (!isOptionsObject(options)) return this.#handleNonOptions(method, options)
      this.#handleUnknownOption(method, name, options)
    }
    if (isEmpty && !isOptionsObject(options)) return this.#handleNonOptions(method, options)
    const { ttl } = options as { readonly ttl?: unknown }
    if (typeof ttl === 'number') this.#warnOfSeconds(method, ttl)
    checkSignal((options as { readonly signal?: unknown }).signal)
    return options
  }

  /**
   * Warns of a number of milliseconds that is far more likely to mean seconds. It takes two such times to live in a row,
   * because a remaining time that the application passes on has such a value now and then.
   */
  #warnOfSeconds(method: Method, ttl: number): void {
    if (!this.suspectsSeconds) return
    const isRepeated = this.#wasTtlSuspect
    this.#wasTtlSuspect = USUAL_SECONDS.has(ttl)
    if (!isRepeated || !this.#wasTtlSuspect) return
    this.#warnings.warn(
      `${method} takes ttl: ${ttl} as ${ttl} milliseconds: write '${ttl}s' for seconds, or '${ttl}ms' if that is meant`,
      'seconds ttl',
    )
  }

  /** Handles an argument that is not an options object: a write throws, and a read warns. */
  #handleNonOptions(method: Method, argument: unknown): undefined {
    if (method in STRICT_METHOD_OPTIONS) refuseArguments(method, [argument])
    const advice =
      typeof argument === 'number' && SINGLE_KEY_METHODS.has(method) ? `; use ${mapAdvice(method)}` : ''
    this.#warnings.warn(
      `${method} ignored ${display(argument)}: its options are an object such as { timeout: '1s' }${advice}`,
      method,
    )
    return undefined
  }

  #handleUnknownOption(method: Method, name: string, options: object): void {
    const members = options as Readonly<Record<string, unknown>>
    const value = members[name]
    if (value === undefined) return
    if (method in STRICT_METHOD_OPTIONS) refuseMembers(method, name, members)
    if (!this.#warnings.isFull) {
      this.#ignoredNames[method] ??= new Set()
      this.#ignoredNames[method].add(name)
    }
    const advice = adviceOn(method, [[name, value]])
    this.#warnings.warn(
      `${method} ignored the unknown option ${display(name)}: ${advice}`,
      `${method} ${name}`,
    )
  }
}

function asksForSecurity(name: string, value: unknown): boolean {
  return value !== false && value !== null && SECURITY_OPTION_NAMES.has(normalizeOptionName(name))
}

function securityOptionError(method: Method, name: string): CacheError {
  const correctName = normalizeOptionName(name).startsWith('encrypt') ? 'encryption' : 'accessControl'
  const advice = OPTIONS_BY_METHOD[method].has(correctName)
    ? `use ${correctName === 'encryption' ? 'encryption: true' : 'accessControl: { roles }'}`
    : `${correctName} is an option of each set() and getOrSet(); access rules protect the rest`
  return invalidArgument(
    `${method} has no option ${display(name)}, and would not protect anything: ${advice}`,
  )
}

/**
 * Merges the `shared` options that the method knows with the `specific` options of one operation, whose members win
 * unless they are `undefined`.
 */
export function mergeOptions<T extends object>(
  method: Method,
  shared: object | undefined,
  specific: T | undefined,
): T | undefined {
  if (shared === undefined || !isOptionsObject(specific ?? {})) return specific
  const merged: Record<string, unknown> = {}
  for (const [name, value] of Object.entries(shared))
    if (OPTIONS_BY_METHOD[method].has(name)) merged[name] = value
  for (const [name, value] of Object.entries(specific ?? {})) if (value !== undefined) merged[name] = value
  return merged as T
}

/** Throws an error that names the member `wrongName`, and suggests a replacement for each wrong member. */
function refuseMembers(method: Method, wrongName: string, members: Readonly<Record<string, unknown>>): never {
  if (asksForSecurity(wrongName, members[wrongName])) throw securityOptionError(method, wrongName)
  const wrong = Object.entries(members).filter(
    ([name, value]) => value !== undefined && !OPTIONS_BY_METHOD[method].has(name),
  )
  throw invalidArgument(`${method} has no option ${display(wrongName)}: ${adviceOn(method, wrong)}`)
}

/** Names the replacements for unknown members, or all options of the method if there is no replacement. */
function adviceOn(method: Method, members: readonly [name: string, value: unknown][]): string {
  const replacements = new Set(members.flatMap(([name, value]) => replacementFor(method, name, value) ?? []))
  return replacements.size > 0
    ? `use ${[...replacements].join(', ')}`
    : `it has ${[...OPTIONS_BY_METHOD[method]].join(', ')}`
}

/** Returns the advice for an unknown member, or undefined if it does not look like a cache option. */
function replacementFor(method: Method, name: string, value: unknown): string | undefined {
  if (name === 'when' || (name === 'ttl' && method === 'touch')) return unsupportedOptionAdvice(method, name)
  const callerName = normalizeOptionName(name)
  const methodAdvice = ADVICE_BY_METHOD[method]
  if (methodAdvice !== undefined && Object.hasOwn(methodAdvice, callerName)) return methodAdvice[callerName]
  const foreign = suggestionForOption(name, value)
  if (foreign !== undefined) return suggestionText(method, foreign)
  return [...OPTIONS_BY_METHOD[method]].find((knownName) => isTypoOf(callerName, knownName.toLowerCase()))
}

function suggestionText(method: Method, { option, snippet }: Suggestion): string {
  return option === undefined || OPTIONS_BY_METHOD[method].has(option)
    ? snippet
    : unsupportedOptionAdvice(method, option)
}

/** Returns the advice for an option that exists, but not for this method. */
function unsupportedOptionAdvice(method: Method, option: string): string {
  if (option === 'when')
    return method.startsWith('atomic') ? 'check() of the group' : 'atomic().check() for a condition'
  return option === 'ttl' ? 'expire(key, ttl) for a time to live' : `no ${option} here`
}

/** Refuses arguments in place of an options object. @throws CacheError INVALID_ARGUMENT that says what to write. */
export function refuseArguments(method: Method, allArgs: readonly unknown[]): never {
  const args = allArgs.slice(0, allArgs.findLastIndex((argument) => argument !== undefined) + 1)
  const advice = adviceForArguments(method, args)
  throw invalidArgument(
    `${method} takes its options as one object, not ${args.map(display).join(', ')}${advice === '' ? '' : `: use ${advice}`}`,
  )
}

function adviceForArguments(method: Method, args: readonly unknown[]): string {
  const [first] = args
  if (method === 'delete' && typeof first === 'string') return 'mdelete([key, …]) for several keys'
  if (method === 'delete' && typeof first === 'number') return mapAdvice(method)
  if (method === 'clear' && typeof first === 'string')
    return `mdelete(cache.scan(${display(first)})) to delete by pattern`
  const suggestions = suggestionsForArguments(args).map((suggestion) => suggestionText(method, suggestion))
  if (method === 'touch' && typeof first === 'number') suggestions.push(mapAdvice(method))
  return suggestions.join(', ')
}

/** Returns the advice for a method that was passed directly to `keys.map`, and got the index as its options. */
function mapAdvice(method: Method): string {
  return `keys.map((key) => cache.${method}(key)) for several keys`
}

/** Whether one letter is missing, added, replaced or swapped with its neighbour. */
function isTypoOf(callerName: string, name: string): boolean {
  if (editDistance(callerName, name, 1) > 1) return false
  // In a short name another letter usually makes another word: `then` is not `when`.
  return (
    name.length > 4 || callerName.length !== name.length || [...callerName].every((one) => name.includes(one))
  )
}
