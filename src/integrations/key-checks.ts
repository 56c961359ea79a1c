/** Checks the keys that applications and other libraries pass to the integrations. */

import { invalidArgument } from '../kernel/errors.ts'
import { isPromise, shown } from '../kernel/option-checks.ts'

/**
 * Returns the key if it can be appended to a prefix. The key need not be a string, because other libraries pass on
 * numbers, database ids and even `undefined`.
 * @throws CacheError INVALID_ARGUMENT for a key without a text that identifies it, such as a promise or a plain object
 */
export function checkedKey(key: string, name = 'the key'): string {
  if (typeof key === 'string' || !key) return key
  const hasText = Object(key).toString && !/^\[object \w+]$/.test(String(key))
  if (hasText && !isPromise(key) && typeof key !== 'function' && typeof key !== 'symbol') return key
  throw invalidArgument(`${name} is ${shown(key)}; give a string`)
}

export function keyList(keys: readonly string[]): string[] {
  if (typeof keys?.map !== 'function') throw invalidArgument('keys must be an array')
  // Copy the keys, because iterators have `map` too on newer releases of Node.js, but have no `length`.
  return [...keys]
}
