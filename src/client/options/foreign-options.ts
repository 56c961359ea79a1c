/**
 * Recognises the call options of other cache libraries, so that an error can suggest the equivalent in ringcache.
 *
 * It covers Redis's `EX`, `PX`, `NX` and the like, as members (node-redis) or as arguments (ioredis), and the names of
 * Keyv, cache-manager, lru-cache, node-cache, memcached and HTTP. Case, hyphens and underscores do not matter.
 */

/** What to use in place of another library's option. */
export interface Suggestion {
  /** The option that does the same here; undefined if none does. */
  readonly option: string | undefined
  /** The code to suggest, such as `ttl: '60s'`. */
  readonly write: string
}

const ABSENT = condition('absent')
const PRESENT = condition('present')
const KEEP = (value: unknown): Suggestion | undefined =>
  value === false ? undefined : ttl('await cache.ttl(key)')
const VERSION = (): Suggestion => ({ option: 'when', write: 'when: { version }' })

/** Maps each normalised name to its suggestion. A value that asks for nothing, such as `nx: false`, gets undefined. */
const OPTIONS: Readonly<Record<string, (value: unknown) => Suggestion | undefined>> = {
  ex: seconds,
  ttlseconds: seconds,
  ttlinseconds: seconds,
  ttlsec: seconds,
  expirationttl: seconds,
  px: milliseconds,
  ttlms: milliseconds,
  ttlmilliseconds: milliseconds,
  maxagems: milliseconds,
  exat: (value) => ttl(`${display(value)} * 1000 - Date.now()`),
  pxat: until,
  expiresat: until,
  expireat: until,
  keepttl: KEEP,
  noupdatettl: KEEP,
  ttl: eitherUnit,
  expiresin: eitherUnit,
  expirein: eitherUnit,
  expires: eitherUnit,
  expire: eitherUnit,
  expiry: eitherUnit,
  expiration: redisExpiration,
  maxage: eitherUnit,
  lifetime: eitherUnit,
  timetolive: eitherUnit,
  nx: ABSENT,
  setnx: ABSENT,
  ifabsent: ABSENT,
  ifnotexists: ABSENT,
  onlyifabsent: ABSENT,
  xx: PRESENT,
  ifpresent: PRESENT,
  ifexists: PRESENT,
  onlyifpresent: PRESENT,
  condition: (value) => (typeof value === 'string' ? foreignOption(value, true) : undefined),
  cas: VERSION,
  ifversion: VERSION,
  ifmatch: VERSION,
  tag: (value) => ({ option: 'tags', write: `tags: [${display(value)}]` }),
  timeoutms: (value) => ({ option: 'timeout', write: `timeout: ${display(value)}` }),
  abortsignal: () => ({ option: 'signal', write: 'signal: (the AbortSignal)' }),
}

/** Words of Redis's SET that need no value after them. */
const WITHOUT_VALUE = /^(?:nx|xx|keepttl)$/i
const WITH_VALUE = /^(?:ex|px|exat|pxat)$/i
const DURATION = /^\s*\d+(?:\.\d+)?\s*(?:ms|s|m|h|d)\s*$/

/** Returns undefined if no client that we know has an option of this name, or if the value asks for nothing. */
export function foreignOption(name: string, value: unknown): Suggestion | undefined {
  return isForeignName(name) ? OPTIONS[plainName(name)]?.(value) : undefined
}

/** Whether a client that we know has an option of this name. */
export function isForeignName(name: string): boolean {
  return Object.hasOwn(OPTIONS, plainName(name))
}

/** Normalises an option name to lower case without hyphens and underscores. */
export function plainName(name: string): string {
  return name.toLowerCase().replaceAll(/[-_]/g, '')
}

/** Suggests options for positional arguments such as `'EX', 60, 'NX'`, a number, a duration or a Date. */
export function positionalOptions(given: readonly unknown[]): Suggestion[] {
  const found: Suggestion[] = []
  for (let i = 0; i < given.length; i++) {
    const value = given[i]
    if (typeof value === 'string') {
      const one = WITH_VALUE.test(value)
        ? foreignOption(value, given[++i])
        : WITHOUT_VALUE.test(value)
          ? foreignOption(value, true)
          : DURATION.test(value) || value === 'never'
            ? ttl(display(value))
            : undefined
      if (one !== undefined) found.push(one)
    } else if (typeof value === 'number') {
      found.push(eitherUnit(value))
    } else if (value instanceof Date) {
      found.push(ttl('date - Date.now()'))
    } else if (value instanceof AbortSignal) {
      found.push({ option: 'signal', write: 'signal: (the AbortSignal)' })
    } else if (typeof value === 'function') {
      found.push({ option: undefined, write: 'the promise that the call returns' })
    }
  }
  return found
}

/** Formats a caller's value for an error message: shortened, and quoted as in source code. */
export function display(value: unknown): string {
  if (typeof value === 'string') {
    const text = value.length <= 40 ? value : `${value.slice(0, 40)}…`
    return /['\\\p{C}]/u.test(text) ? JSON.stringify(text) : `'${text}'`
  }
  if (value === null || typeof value === 'number' || typeof value === 'boolean' || value === undefined)
    return String(value)
  return typeof value === 'function'
    ? 'a function'
    : Array.isArray(value)
      ? 'an array'
      : `(the ${typeof value})`
}

function ttl(text: string): Suggestion {
  return { option: 'ttl', write: `ttl: ${text}` }
}

function seconds(value: unknown): Suggestion {
  return isNumeric(value) ? ttl(`'${Number(value)}s'`) : ttl("'60s' for 60 seconds")
}

function milliseconds(value: unknown): Suggestion {
  return isNumeric(value) ? ttl(String(Number(value))) : ttl('60_000 for 60 seconds')
}

/** Suggests both units, for option names that mean seconds in some libraries and milliseconds in others. */
function eitherUnit(value: unknown): Suggestion {
  if (value instanceof Date) return ttl('date - Date.now()')
  if (isNumeric(value))
    return ttl(`'${Number(value)}s' for seconds, or ttl: ${Number(value)} for milliseconds`)
  return typeof value === 'string' ? ttl(display(value)) : ttl("'60s' for 60 seconds")
}

function until(value: unknown): Suggestion {
  return ttl(`${typeof value === 'number' ? value : 'date'} - Date.now()`)
}

/** Handles the option `expiration` of node-redis 5, which is `{ type: 'EX', value: 60 }` or `'KEEPTTL'`. */
function redisExpiration(value: unknown): Suggestion {
  if (value === 'KEEPTTL') return ttl('await cache.ttl(key)')
  if (typeof value !== 'object' || value === null || !('type' in value)) return eitherUnit(value)
  const of = 'value' in value ? value.value : undefined
  return foreignOption(String(value.type), of) ?? eitherUnit(of)
}

function condition(when: 'absent' | 'present'): (value: unknown) => Suggestion | undefined {
  return (value) => (value === false ? undefined : { option: 'when', write: `when: '${when}'` })
}

function isNumeric(value: unknown): boolean {
  return typeof value === 'number' || (typeof value === 'string' && /^\s*\d+(?:\.\d+)?\s*$/.test(value))
}
