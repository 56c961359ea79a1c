/**
 * Counts the keys that this process reads within one hour, in bounded memory. Also provides the cache wrapper that
 * records these reads.
 */

import type { Cache } from '../client/cache.ts'
import { wrap } from '../client/loading/wrap.ts'

/**
 * The maximum length of a recorded key. Longer keys are ignored, so that the limit on the number of keys also bounds
 * their memory.
 */
const KEY_LENGTH_MAX = 256

export class ReadKeys {
  /**
   * The keys that were also read on earlier days. They are never dropped to save memory, so that a flood of new keys
   * cannot hide an established read pattern.
   */
  known: ReadonlySet<string> = new Set()
  readonly #keysMax: number
  #reads = new Map<string, { count: number }>()

  constructor(keysMax: number) {
    this.#keysMax = keysMax
  }

  /** Counts a read of `key`. This is the hot path, and costs one map lookup for a key that was read before. */
  add(key: string): void {
    const reads = this.#reads.get(key)
    if (reads !== undefined) {
      reads.count++
      return
    }
    if (typeof key !== 'string' || key === '' || key.length > KEY_LENGTH_MAX || !key.isWellFormed()) return
    // When the map is full, only the most frequently read keys are kept. This frees at least a third of the map, so the
    // costly sorting is rare.
    if (this.#reads.size >= 3 * this.#keysMax) this.#reads = new Map(this.#best())
    this.#reads.set(key, { count: 1 })
  }

  /** Returns the recorded keys, with the most frequently read key first. */
  keys(): string[] {
    return this.#best().map(([key]) => key)
  }

  #best(): [string, { count: number }][] {
    let known = 0
    let others = 0
    return [...this.#reads]
      .sort((a, b) => b[1].count - a[1].count)
      .filter(([key]) => (this.known.has(key) ? known++ : others++) < this.#keysMax)
  }
}

type Method = (...args: unknown[]) => unknown

/** Wraps a cache so that it passes the key of each read to `record`. */
export function recording<V>(cache: Cache<V>, record: (key: string) => void): Cache<V> {
  const methodOf = (name: string | symbol, method: Method): unknown => {
    if (name === 'get' || name === 'getEntry' || name === 'getOrSet')
      return (key: string, second: unknown, third: unknown) => {
        record(key)
        return method(key, second, third)
      }
    if (name === 'mget' || name === 'getOrSetMany')
      return (keys: Iterable<string>, second: unknown, third: unknown) => {
        // An invalid `keys` argument is passed through, so that the cache rejects it with its usual error.
        if (typeof keys !== 'object' || keys?.[Symbol.iterator] === undefined)
          return method(keys, second, third)
        const list = [...keys]
        for (const key of list) record(key)
        return method(list, second, third)
      }
    return name === 'wrap' ? wrap.bind(undefined, view) : method
  }
  const methods = new Map<string | symbol, unknown>()
  // A `Proxy` is used so that the view also has the methods that exist only on some regions.
  const view: Cache<V> = new Proxy(cache, {
    get(_, name) {
      const known = methods.get(name)
      if (known !== undefined) return known
      const member: unknown = Reflect.get(cache, name)
      if (typeof member !== 'function' || name === 'constructor') return member
      methods.set(name, methodOf(name, member.bind(cache)))
      return methods.get(name)
    },
  })
  return view
}
