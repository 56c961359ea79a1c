/**
 * Checks the options of every call.
 *
 * Writes refuse an options argument that is not an object, the options of other cache libraries, and misspelt options,
 * because ignoring them could store an entry for ever or overwrite one. Other unknown members are ignored, because
 * callers may pass a larger object. Reads ignore whatever they cannot use. Each ignored option causes one warning.
 *
 * A call without options pays nothing; one with options pays a look-up for each member.
 */

import { type CacheError, invalidArgument } from '../../kernel/errors.ts'
import { IgnoredArguments } from '../../kernel/option-checks.ts'
import { checkSignal } from '../calls/signals.ts'
import {
  display,
  foreignOption,
  isForeignName,
  plainName,
  positionalOptions,
  type Suggestion,
} from './foreign-options.ts'
import { type Method, OF_A_KEY, OPTIONS, STORING, WRITES } from './methods.ts'

const SOME_ENTRIES = 'mdelete(keys) or mdelete(cache.scan(pattern)) for some of the entries'
const PATTERN = 'the first argument for the pattern'

/** Options that other libraries have for one particular method, each with the advice on what to use instead. */
const ADVICE_BY_METHOD: Readonly<Partial<Record<Method, Readonly<Record<string, string>>>>> = {
  clear: {
    pattern: SOME_ENTRIES,
    match: SOME_ENTRIES,
    prefix: SOME_ENTRIES,
    key: SOME_ENTRIES,
    keys: SOME_ENTRIES,
    tag: SOME_ENTRIES,
    tags: SOME_ENTRIES,
  },
  scan: { pattern: PATTERN, match: PATTERN, count: 'batchSize' },
  keys: { pattern: PATTERN, match: PATTERN, count: 'batchSize' },
}

/** Option names with which callers try to protect an entry, normalised by `plainName`. */
const PROTECTIONS: ReadonlySet<string> = new Set([
  'accesscontrol',
  'acl',
  'roles',
  'encryption',
  'encrypt',
  'encrypted',
])

/** Each client has one instance, so that its regions do not repeat a warning. */
export class CallOptionsCheck {
  readonly #warnings = new IgnoredArguments()
  /** The unknown members of each method that have been warned about, and need no further check. */
  readonly #ignored: Partial<Record<Method, Set<string>>> = {}

  /**
   * Returns the options to use; `undefined` if there are none.
   * @throws CacheError INVALID_ARGUMENT that says what to write instead.
   */
  check<T extends object>(method: Method, options: T | null | undefined): T | undefined {
    if (options === undefined || options === null) return undefined
    if (typeof options !== 'object') return this.#ignore(method, options)
    const known = OPTIONS[method]
    let isEmpty = true
    for (const name in options) {
      isEmpty = false
      if (known.has(name) || this.#ignored[method]?.has(name) === true) continue
      if (!isPlain(options)) return this.#ignore(method, options)
      this.#unknown(method, name, options)
    }
    if (isEmpty && !isPlain(options)) return this.#ignore(method, options)
    checkSignal((options as { readonly signal?: unknown }).signal)
    return options
  }

  /** Handles an argument that is not an options object: a write throws, and a read warns. */
  #ignore(method: Method, given: unknown): undefined {
    if (method in WRITES) refuseArguments(method, [given])
    const use = typeof given === 'number' && OF_A_KEY.has(method) ? `; use ${mapAdvice(method)}` : ''
    this.#warnings.warn(
      `${method} ignored ${display(given)}: its options are an object such as { timeout: '1s' }${use}`,
      method,
    )
    return undefined
  }

  #unknown(method: Method, name: string, options: object): void {
    const members = options as Readonly<Record<string, unknown>>
    const value = members[name]
    if (value === undefined) return
    if (STORING.has(method) && isProtection(name, value)) throw unprotected(method, name)
    const instead = insteadOf(method, name, value)
    if (instead !== undefined && method in WRITES) refuseMembers(method, name, members)
    if (isForeignName(name) || PROTECTIONS.has(plainName(name))) {
      // This name is not added to `#ignored`: `nx: false` is harmless, but a later `nx: true` must be refused.
      if (value === false || value === null) return
    } else if (!this.#warnings.isFull) {
      this.#ignored[method] ??= new Set()
      this.#ignored[method].add(name)
    }
    const use = instead === undefined ? `it has ${[...OPTIONS[method]].join(', ')}` : `use ${instead}`
    this.#warnings.warn(`${method} ignored the unknown option ${display(name)}: ${use}`, `${method} ${name}`)
  }
}

function isProtection(name: string, value: unknown): boolean {
  return value !== false && value !== null && PROTECTIONS.has(plainName(name))
}

function unprotected(method: Method, name: string): CacheError {
  const own = plainName(name).startsWith('encrypt') ? 'encryption' : 'accessControl'
  const use = OPTIONS[method].has(own)
    ? `use ${own === 'encryption' ? 'encryption: true' : 'accessControl: { roles }'}`
    : `${own} is an option of each set() and getOrSet(); access rules protect the rest`
  return invalidArgument(`${method} has no option ${display(name)}, and would not protect anything: ${use}`)
}

/** Merges the `shared` options that the method knows with `own`, whose members win unless they are `undefined`. */
export function mergeOptions<T extends object>(
  method: Method,
  shared: object | undefined,
  own: T | undefined,
): T | undefined {
  if (shared === undefined || (own !== undefined && typeof own !== 'object')) return own
  const merged: Record<string, unknown> = {}
  for (const [name, value] of Object.entries(shared)) if (OPTIONS[method].has(name)) merged[name] = value
  for (const [name, value] of Object.entries(own ?? {})) if (value !== undefined) merged[name] = value
  return merged as T
}

/** Throws an error that names the member `wrong`, and suggests a replacement for each wrong member. */
function refuseMembers(method: Method, wrong: string, members: Readonly<Record<string, unknown>>): never {
  const use = new Set<string>()
  for (const [name, value] of Object.entries(members)) {
    if (value === undefined || OPTIONS[method].has(name)) continue
    const instead = insteadOf(method, name, value)
    if (instead !== undefined) use.add(instead)
  }
  throw invalidArgument(`${method} has no option ${display(wrong)}: use ${[...use].join(', ')}`)
}

/** Returns the advice for an unknown member, or undefined if it does not look like a cache option. */
function insteadOf(method: Method, name: string, value: unknown): string | undefined {
  if (name === 'when' || (name === 'ttl' && method === 'touch')) return withoutOption(method, name)
  const typed = plainName(name)
  const own = ADVICE_BY_METHOD[method]
  if (own !== undefined && Object.hasOwn(own, typed)) return own[typed]
  const foreign = foreignOption(name, value)
  if (foreign !== undefined) return writeFor(method, foreign)
  return [...OPTIONS[method]].find((known) => isTypoOf(typed, known.toLowerCase()))
}

function writeFor(method: Method, { option, write }: Suggestion): string {
  return option === undefined || OPTIONS[method].has(option) ? write : withoutOption(method, option)
}

/** Returns the advice for an option that exists, but not for this method. */
function withoutOption(method: Method, option: string): string {
  if (option === 'when')
    return method.startsWith('atomic') ? 'check() of the group' : 'atomic().check() for a condition'
  return option === 'ttl' ? 'expire(key, ttl) for a time to live' : `no ${option} here`
}

/** Refuses arguments in place of an options object. @throws CacheError INVALID_ARGUMENT that says what to write. */
export function refuseArguments(method: Method, all: readonly unknown[]): never {
  const given = all.slice(0, all.findLastIndex((one) => one !== undefined) + 1)
  const use = insteadOfArguments(method, given)
  throw invalidArgument(
    `${method} takes its options as one object, not ${given.map(display).join(', ')}${use === '' ? '' : `: use ${use}`}`,
  )
}

function insteadOfArguments(method: Method, given: readonly unknown[]): string {
  const [first] = given
  if (method === 'delete' && typeof first === 'string') return 'mdelete([key, …]) for several keys'
  if (method === 'delete' && typeof first === 'number') return mapAdvice(method)
  if (method === 'clear' && typeof first === 'string')
    return `mdelete(cache.scan(${display(first)})) to delete by pattern`
  const meant = positionalOptions(given).map((one) => writeFor(method, one))
  if (method === 'touch' && typeof first === 'number') meant.push(mapAdvice(method))
  return meant.join(', ')
}

/** Returns the advice for a method that was passed directly to `keys.map`, and got the index as its options. */
function mapAdvice(method: Method): string {
  return `keys.map((key) => cache.${method}(key)) for several keys`
}

/** Whether one letter is missing, added, replaced or swapped with its neighbour. */
function isTypoOf(typed: string, name: string): boolean {
  const shorter = Math.min(typed.length, name.length)
  let start = 0
  while (start < shorter && typed[start] === name[start]) start++
  let end = 0
  while (end < shorter - start && typed.at(-1 - end) === name.at(-1 - end)) end++
  const wrong = typed.slice(start, typed.length - end)
  const right = name.slice(start, name.length - end)
  if (wrong.length + right.length <= 1) return true
  // In a short name another letter usually makes another word: `then` is not `when`.
  if (wrong.length === 1 && right.length === 1) return name.length > 4 || name.includes(wrong)
  return wrong.length === 2 && wrong[0] === right[1] && wrong[1] === right[0] && right.length === 2
}

/** Whether the object can be meant as options: a Date, an array or an AbortSignal can't. */
function isPlain(options: object): boolean {
  return Object.prototype.toString.call(options) === '[object Object]'
}
