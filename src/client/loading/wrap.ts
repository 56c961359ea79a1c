/** `wrap`: a function that answers from the cache. It refuses calls whose key would stand for other arguments, too. */

import { CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import { isImmutable } from '../near/shared-values.ts'
import type { GetOrSetOptions, Loader, WrapOptions } from './load-options.ts'

const KEY_FUNCTION = "give a function, such as { key: (id) => 'user:' + id }"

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
      const made = checked(keyOf.apply(this, [...args] as never))
      const loadLater = (): T | Promise<T> => {
        // The caller may have changed an argument since.
        if (typeof key === 'function' && hasObjects(args) && key.apply(this, [...args] as never) !== made)
          throw new CacheError(
            'INVALID_ARGUMENT',
            `an argument of a wrapped function was changed after the call, and its key is no longer ${quoteKey(made)}: pass a copy`,
            { key: made },
          )
        return Reflect.apply(load, this, args)
      }
      return cache.getOrSet<T>(made, loadLater, own as GetOrSetOptions<T>)
    } catch (error) {
      return Promise.reject(error)
    }
  }
}

/** One key for all calls. That is right only while they are alike. */
function fixedKey<A extends readonly unknown[]>(key: string, parameters: number): (...args: A) => string {
  /** Each object is in a set of its own, which recognises it without keeping it. */
  let first: readonly unknown[] | undefined
  let isReported = false
  return function (this: unknown, ...args: A): string {
    const call = [this, ...args]
    first ??= call.map((part) => (isObject(part) ? new WeakSet([part]) : part))
    for (let i = 0; i < Math.max(first.length, call.length); i++) {
      const known = first[i]
      const part: unknown = call[i]
      if (known instanceof WeakSet ? isObject(part) && known.has(part) : Object.is(part, known)) continue
      const text = `a wrapped function with the fixed key ${quoteKey(key)} was called with ${i === 0 ? 'another `this`' : 'other arguments'} than before: ${KEY_FUNCTION}`
      if (i >= 1 && i <= parameters && isImmutable(call[i]))
        throw new CacheError('INVALID_ARGUMENT', text, { key })
      // Objects may be connections, and a function without parameters may be passed events.
      if (!isReported) process.emitWarning(text, { type: 'CacheWarning', code: 'RINGCACHE_IGNORED_ARGUMENT' })
      isReported = true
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

function checked(key: string): string {
  if (typeof key !== 'string' || !/\[object (Object|Map|Set|Promise)\]/.test(key)) return key
  throw new CacheError(
    'INVALID_ARGUMENT',
    `the key ${quoteKey(key)} of a wrapped function is the same for all objects: make it of their members`,
    { key },
  )
}
