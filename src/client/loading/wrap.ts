/**
 * `wrap` returns a function that answers from the cache. It refuses calls in which different arguments would share a
 * key, because they would get each other's results.
 */

import { CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import { isImmutable } from '../near-caches/shared-values.ts'
import type { GetOrSetOptions, Loader, WrapOptions } from './load-options.ts'

const KEY_FUNCTION_ADVICE = "give a function, such as { key: (id) => 'user:' + id }"

export function wrap<A extends readonly unknown[], T>(
  cache: { getOrSet<V>(key: string, load: Loader<V>, options?: GetOrSetOptions<V>): Promise<V> },
  load: (...args: A) => T | Promise<T>,
  options: WrapOptions<A, T>,
): (...args: A) => Promise<T> {
  const { key, ...own } = options ?? {}
  if (typeof load !== 'function' || (typeof key !== 'string' && typeof key !== 'function'))
    throw invalidArgument('wrap needs a function and its key: wrap(load, { key: (id) => String(id) })')
  const keyOf = typeof key === 'string' ? fixedKey<A>(key, load.length) : key
  return function (this: unknown, ...args: A): Promise<T> {
    try {
      // Both casts are safe: the copy of `args` has the parameters of the key function.
      const callKey = checkGeneratedKey(keyOf.apply(this, [...args] as never))
      const loadLater = (): T | Promise<T> => {
        // The loader runs later. If an argument has changed by then, the result would be stored under the wrong key.
        if (typeof key === 'function' && hasObjects(args) && key.apply(this, [...args] as never) !== callKey)
          throw new CacheError(
            'INVALID_ARGUMENT',
            `an argument of a wrapped function was changed after the call, and its key is no longer ${quoteKey(callKey)}: pass a copy`,
            { key: callKey },
          )
        return Reflect.apply(load, this, args)
      }
      return cache.getOrSet<T>(callKey, loadLater, own as GetOrSetOptions<T>)
    } catch (error) {
      return Promise.reject(error)
    }
  }
}

/**
 * Returns a key function for a constant key. It throws or warns if the arguments differ from those of the first call.
 */
function fixedKey<A extends readonly unknown[]>(key: string, parameterCount: number): (...args: A) => string {
  /**
   * `this` and the arguments of the first call. Each object is in its own WeakSet, so that it can be garbage-collected.
   */
  let firstInputs: readonly unknown[] | undefined
  let hasWarned = false
  return function (this: unknown, ...args: A): string {
    const inputs = [this, ...args]
    firstInputs ??= inputs.map((input) => (isObject(input) ? new WeakSet([input]) : input))
    for (let i = 0; i < Math.max(firstInputs.length, inputs.length); i++) {
      const firstInput = firstInputs[i]
      const input: unknown = inputs[i]
      if (
        firstInput instanceof WeakSet
          ? isObject(input) && firstInput.has(input)
          : Object.is(input, firstInput)
      )
        continue
      const text = `a wrapped function with the fixed key ${quoteKey(key)} was called with ${i === 0 ? 'another `this`' : 'other arguments'} than before: ${KEY_FUNCTION_ADVICE}`
      if (i >= 1 && i <= parameterCount && isImmutable(inputs[i]))
        throw new CacheError('INVALID_ARGUMENT', text, { key })
      // This only warns, because the argument may not affect the result: it may be a connection, or an ignored event.
      if (!hasWarned) process.emitWarning(text, { type: 'CacheWarning', code: 'RINGCACHE_IGNORED_ARGUMENT' })
      hasWarned = true
    }
    return key
  }
}

function isObject(value: unknown): value is object {
  return typeof value === 'function' || !isImmutable(value)
}

function hasObjects(args: readonly unknown[]): boolean {
  return !args.every(isImmutable)
}

function checkGeneratedKey(key: string): string {
  if (typeof key !== 'string' || !/\[object (Object|Map|Set|Promise)\]/.test(key)) return key
  throw new CacheError(
    'INVALID_ARGUMENT',
    `the key ${quoteKey(key)} of a wrapped function is the same for all objects: make it of their members`,
    { key },
  )
}
