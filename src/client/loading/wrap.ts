/**
 * `wrap` returns a function that answers from the cache. It refuses calls in which different arguments would share a
 * key, because they would get each other's results.
 *
 * A function with a fixed key gets no inputs at all. Comparing the inputs of its calls would not be enough, because
 * other processes share the key, and an object can change between two calls.
 */

import { CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import type { Cache } from '../cache.ts'
import { isImmutable } from '../near-caches/shared-values.ts'
import type { WrapOptions } from './load-options.ts'

export function wrap<A extends readonly unknown[], T>(
  cache: Pick<Cache, 'getOrSet'>,
  load: (...args: A) => T | Promise<T>,
  options: WrapOptions<A, T>,
): (...args: A) => Promise<T> {
  const { key, ...own } = options ?? {}
  if (typeof load !== 'function' || (typeof key !== 'string' && typeof key !== 'function'))
    throw invalidArgument('wrap needs a function and its key: wrap(load, { key: (id) => String(id) })')
  if (typeof key === 'string') {
    const loadWithoutInputs = (): T | Promise<T> => Reflect.apply(load, forbiddenThis(key), [])
    return (...args) =>
      args.every((arg) => arg === undefined)
        ? cache.getOrSet<T>(key, loadWithoutInputs, own)
        : Promise.reject(fixedKeyError(key, 'was called with arguments'))
  }
  return function (this: unknown, ...args: A): Promise<T> {
    try {
      const currentKey = (): string => Reflect.apply(key, this, args)
      const callKey = checkGeneratedKey(currentKey())
      const loadLater = (): T | Promise<T> => {
        // The loader runs later. If an input has changed by then, the result would be stored under the wrong key.
        if (![this, ...args].every(isImmutable) && currentKey() !== callKey)
          throw new CacheError(
            'INVALID_ARGUMENT',
            `an argument of a wrapped function, or its \`this\`, was changed after the call, and its key is no longer ${quoteKey(callKey)}: pass a copy`,
            { key: callKey },
          )
        return Reflect.apply(load, this, args)
      }
      return cache.getOrSet<T>(callKey, loadLater, own)
    } catch (error) {
      return Promise.reject(error)
    }
  }
}

/**
 * Returns the `this` of a function with a fixed key, which throws when a property is read. A call as a method cannot be
 * refused beforehand, because most functions that are stored in an object do not use `this`.
 */
function forbiddenThis(key: string): object {
  const refuse = (): never => {
    throw fixedKeyError(key, 'uses `this`')
  }
  return new Proxy({}, { get: refuse, has: refuse, ownKeys: refuse })
}

function fixedKeyError(key: string, what: string): CacheError {
  return new CacheError(
    'INVALID_ARGUMENT',
    `a wrapped function with the fixed key ${quoteKey(key)} ${what}, so callers could get each other's results: give a function as its key, such as { key: (id) => 'user:' + id }`,
    { key },
  )
}

function checkGeneratedKey(key: string): string {
  if (typeof key !== 'string' || !/\[object \w+\]/.test(key)) return key
  throw new CacheError(
    'INVALID_ARGUMENT',
    `the key ${quoteKey(key)} of a wrapped function is the same for all objects: make it of their members`,
    { key },
  )
}
