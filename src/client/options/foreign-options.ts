/**
 * Recognises the call options of other cache libraries, so that an error can suggest the equivalent in ringcache.
 *
 * It covers Redis's `EX`, `PX`, `NX` and the like, as members (node-redis) or as arguments (ioredis), and the names of
 * Keyv, cache-manager, lru-cache, node-cache, memcached and HTTP. Case, hyphens and underscores do not matter.
 */

import { isPromise, shown } from '../../kernel/option-checks.ts'

/** What to use in place of another library's option. */
export interface Suggestion {
  /** The option that does the same here; undefined if none does. */
  readonly option: string | undefined
  /** The code to suggest, such as `ttl: '60s'`. */
  readonly snippet: string
}

const suggestIfAbsent = conditionSuggester('absent')
const suggestIfPresent = conditionSuggester('present')
const suggestKeepingTtl = (value: unknown): Suggestion | undefined =>
  value === false ? undefined : suggestTtl('await cache.ttl(key)')
const suggestIfVersion = (): Suggestion => ({ option: 'when', snippet: 'when: { version }' })

/** Maps each normalised name to its suggestion. A value that asks for nothing, such as `nx: false`, gets undefined. */
const SUGGESTERS_BY_NAME: Readonly<Record<string, (value: unknown) => Suggestion | undefined>> = {
  ex: suggestSeconds,
  ttlseconds: suggestSeconds,
  ttlinseconds: suggestSeconds,
  ttlsec: suggestSeconds,
  expirationttl: suggestSeconds,
  px: suggestMilliseconds,
  ttlms: suggestMilliseconds,
  ttlmilliseconds: suggestMilliseconds,
  maxagems: suggestMilliseconds,
  exat: (value) => suggestTtl(`${display(value)} * 1000 - Date.now()`),
  pxat: suggestTtlUntil,
  expiresat: suggestTtlUntil,
  expireat: suggestTtlUntil,
  keepttl: suggestKeepingTtl,
  noupdatettl: suggestKeepingTtl,
  ttl: suggestBothUnits,
  expiresin: suggestBothUnits,
  expirein: suggestBothUnits,
  expires: suggestBothUnits,
  expire: suggestBothUnits,
  expiry: suggestBothUnits,
  expiration: redisExpiration,
  maxage: suggestBothUnits,
  lifetime: suggestBothUnits,
  timetolive: suggestBothUnits,
  nx: suggestIfAbsent,
  setnx: suggestIfAbsent,
  ifabsent: suggestIfAbsent,
  ifnotexists: suggestIfAbsent,
  onlyifabsent: suggestIfAbsent,
  xx: suggestIfPresent,
  ifpresent: suggestIfPresent,
  ifexists: suggestIfPresent,
  onlyifpresent: suggestIfPresent,
  condition: (value) => (typeof value === 'string' ? suggestionForOption(value, true) : undefined),
  cas: suggestIfVersion,
  ifversion: suggestIfVersion,
  ifmatch: suggestIfVersion,
  tag: (value) => ({ option: 'tags', snippet: `tags: [${display(value)}]` }),
  timeoutms: (value) => ({ option: 'timeout', snippet: `timeout: ${display(value)}` }),
  abortsignal: () => ({ option: 'signal', snippet: 'signal: (the AbortSignal)' }),
}

/** Words of Redis's SET that need no value after them. */
const REDIS_FLAG = /^(?:nx|xx|keepttl)$/i
const REDIS_KEYWORD_WITH_VALUE = /^(?:ex|px|exat|pxat)$/i
const DURATION = /^\s*\d+(?:\.\d+)?\s*(?:ms|s|m|h|d)\s*$/

/** Returns undefined if no known cache library has an option of this name, or if the value asks for nothing. */
export function suggestionForOption(name: string, value: unknown): Suggestion | undefined {
  const normalized = normalizeOptionName(name)
  return Object.hasOwn(SUGGESTERS_BY_NAME, normalized) ? SUGGESTERS_BY_NAME[normalized]?.(value) : undefined
}

/** Normalises an option name to lower case without hyphens and underscores. */
export function normalizeOptionName(name: string): string {
  return name.toLowerCase().replaceAll(/[-_]/g, '')
}

/** Suggests options for positional arguments such as `'EX', 60, 'NX'`, a number, a duration or a Date. */
export function suggestionsForArguments(args: readonly unknown[]): Suggestion[] {
  const suggestions: Suggestion[] = []
  for (let i = 0; i < args.length; i++) {
    const value = args[i]
    if (typeof value === 'string') {
      const suggestion = REDIS_KEYWORD_WITH_VALUE.test(value)
        ? suggestionForOption(value, args[++i])
        : REDIS_FLAG.test(value)
          ? suggestionForOption(value, true)
          : DURATION.test(value) || value === 'never'
            ? suggestTtl(display(value))
            : undefined
      if (suggestion !== undefined) suggestions.push(suggestion)
    } else if (typeof value === 'number') {
      suggestions.push(suggestBothUnits(value))
    } else if (value instanceof Date) {
      suggestions.push(suggestTtl('date - Date.now()'))
    } else if (value instanceof AbortSignal) {
      suggestions.push({ option: 'signal', snippet: 'signal: (the AbortSignal)' })
    } else if (typeof value === 'function') {
      suggestions.push({ option: undefined, snippet: 'the promise that the call returns' })
    }
  }
  return suggestions
}

/** Formats a caller's value for an error message: shortened, and quoted as in source code. */
export function display(value: unknown): string {
  if (typeof value === 'string') {
    const text = value.length <= 40 ? value : `${value.slice(0, 40)}…`
    return /['\\\p{C}]/u.test(text) ? JSON.stringify(text) : `'${text}'`
  }
  if (isPromise(value)) return shown(value)
  if (value === null || typeof value === 'number' || typeof value === 'boolean' || value === undefined)
    return String(value)
  return typeof value === 'function'
    ? 'a function'
    : Array.isArray(value)
      ? 'an array'
      : `(the ${typeof value})`
}

function suggestTtl(text: string): Suggestion {
  return { option: 'ttl', snippet: `ttl: ${text}` }
}

function suggestSeconds(value: unknown): Suggestion {
  return isNumeric(value) ? suggestTtl(`'${Number(value)}s'`) : suggestTtl("'60s' for 60 seconds")
}

function suggestMilliseconds(value: unknown): Suggestion {
  return isNumeric(value) ? suggestTtl(String(Number(value))) : suggestTtl('60_000 for 60 seconds')
}

/** Suggests both units, for option names that mean seconds in some libraries and milliseconds in others. */
function suggestBothUnits(value: unknown): Suggestion {
  if (value instanceof Date) return suggestTtl('date - Date.now()')
  if (isNumeric(value))
    return suggestTtl(`'${Number(value)}s' for seconds, or ttl: ${Number(value)} for milliseconds`)
  return typeof value === 'string' ? suggestTtl(display(value)) : suggestTtl("'60s' for 60 seconds")
}

function suggestTtlUntil(value: unknown): Suggestion {
  return suggestTtl(`${typeof value === 'number' ? value : 'date'} - Date.now()`)
}

/** Handles the option `expiration` of node-redis 5, which is `{ type: 'EX', value: 60 }` or `'KEEPTTL'`. */
function redisExpiration(value: unknown): Suggestion {
  if (value === 'KEEPTTL') return suggestTtl('await cache.ttl(key)')
  if (typeof value !== 'object' || value === null || !('type' in value)) return suggestBothUnits(value)
  const amount = 'value' in value ? value.value : undefined
  return suggestionForOption(String(value.type), amount) ?? suggestBothUnits(amount)
}

function conditionSuggester(when: 'absent' | 'present'): (value: unknown) => Suggestion | undefined {
  return (value) => (value === false ? undefined : { option: 'when', snippet: `when: '${when}'` })
}

function isNumeric(value: unknown): boolean {
  return typeof value === 'number' || (typeof value === 'string' && /^\s*\d+(?:\.\d+)?\s*$/.test(value))
}
