/**
 * Named patterns that build keys from arguments.
 *
 * In each argument, `%`, the separator `:`, glob characters and the braces of hash tags are percent-encoded. So if a
 * pattern puts `:` between its arguments, different arguments give different keys, and no argument can add a wildcard
 * or a hash tag.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { shown } from '../../kernel/option-checks.ts'
import type { ClientCore } from '../client-core.ts'

/** An argument of a key pattern. A number gives the same key as its text. */
export type KeyPart = string | number | bigint

/** The arguments of each pattern. Add your own by declaration merging, to have `generateKey` check them. */
export interface KeyPatterns {
  /** `user:<userId>` */
  user: [userId: KeyPart]
  /** `inventory:<productId>` */
  inventory: [productId: KeyPart]
  /** `order:<orderId>` */
  order: [orderId: KeyPart]
  /** `session:<sessionId>` */
  session: [sessionId: KeyPart]
  /** `analytics:<metric>:<date>` */
  analytics: [metric: KeyPart, date: KeyPart]
  /** `forecast:<productId>:<date>` */
  forecast: [productId: KeyPart, date: KeyPart]
  /** `channel:<channelId>:<resource>` */
  channel: [channelId: KeyPart, resource: KeyPart]
}

export type KeyArguments<Name> = Name extends keyof KeyPatterns ? KeyPatterns[Name] : readonly KeyPart[]

/** Builds the keys of one pattern. */
export type KeyBuilder<Parts extends readonly string[]> = (...args: { [I in keyof Parts]: KeyPart }) => string

type Pattern = (...parts: never) => string

/** Maps each built-in pattern to its number of arguments. */
const BUILT_IN_ARITIES: ReadonlyMap<string, number> = new Map(
  Object.entries({ user: 1, inventory: 1, order: 1, session: 1, analytics: 2, forecast: 2, channel: 2 }),
)
const RESERVED_CHARACTERS = /[%:*?[\]\\{}]/g

/** Creates a client's table of the patterns that the application registers, by name. */
function registeredPatterns(): Map<string, Pattern> {
  return new Map()
}

/** @throws CacheError INVALID_ARGUMENT */
export function generateKey(core: ClientCore, name: string, args: readonly unknown[]): string {
  const count = BUILT_IN_ARITIES.get(name)
  if (count !== undefined) {
    if (args.length !== count) throw argumentCountError(name, count, args)
    return `${name}:${encodeArguments(name, args).join(':')}`
  }
  const patterns = core.features.get(registeredPatterns)
  const pattern = patterns.get(name)
  if (pattern !== undefined) return keyOf(name, pattern, args)
  const names = [...BUILT_IN_ARITIES.keys(), ...patterns.keys()].join(', ')
  throw invalidArgument(`there is no key pattern ${shown(name)}; there are: ${names}`)
}

/** @throws CacheError INVALID_ARGUMENT */
export function registerKeyPattern(
  core: ClientCore,
  name: string,
  pattern: Pattern,
): (...args: readonly unknown[]) => string {
  if (typeof name !== 'string' || typeof pattern !== 'function')
    throw invalidArgument(
      "a key pattern has a name and a function: registerKeyPattern('cart', (id) => 'cart:' + id)",
    )
  if (BUILT_IN_ARITIES.has(name))
    throw invalidArgument(`the key pattern ${name} is built in: choose another name`)
  core.features.get(registeredPatterns).set(name, pattern)
  return (...args) => keyOf(name, pattern, args)
}

function keyOf(name: string, pattern: Pattern, args: readonly unknown[]): string {
  // `length` leaves out optional and rest parameters, so more arguments are no mistake.
  if (args.length < pattern.length) throw argumentCountError(name, pattern.length, args)
  const key: unknown = Reflect.apply(pattern, undefined, encodeArguments(name, args))
  if (typeof key === 'string' && key !== '') return key
  throw invalidArgument(
    `the key pattern ${JSON.stringify(name)} must return a string of at least one character`,
  )
}

function encodeArguments(name: string, args: readonly unknown[]): string[] {
  return args.map((part, index) => {
    if (typeof part === 'string')
      return part.replace(
        RESERVED_CHARACTERS,
        (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
      )
    if (typeof part === 'bigint' || Number.isFinite(part)) return String(part)
    const description =
      part === undefined || part === null || typeof part === 'number' ? part : `of type ${typeof part}`
    throw invalidArgument(
      `argument ${index + 1} of the key pattern ${JSON.stringify(name)} is ${description}; give a string, a finite number or a bigint`,
    )
  })
}

function argumentCountError(name: string, count: number, args: readonly unknown[]): Error {
  const expectedText = count === 1 ? '1 argument' : `${count} arguments`
  return invalidArgument(`the key pattern ${JSON.stringify(name)} takes ${expectedText}, not ${args.length}`)
}
