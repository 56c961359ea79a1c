/** The keys that this process reads within one hour, in bounded memory, and the view of a cache that notes them. */

import type { Cache } from '../client/cache.ts'
import { isWellFormed } from '../client/codecs/plain-value.ts'
import { wrap } from '../client/loading/wrap.ts'

/** Longer keys are not learned, so that the number of keys bounds their memory. */
const KEY_LENGTH_MAX = 256

export class ReadKeys {
  /** Keys of earlier days. They always stay, so that a flood of new keys hides no habit. */
  known: ReadonlySet<string> = new Set()
  readonly #keysMax: number
  #reads = new Map<string, { count: number }>()

  constructor(keysMax: number) {
    this.#keysMax = keysMax
  }

  /** The hot path: one look-up for a key that was read before. */
  add(key: string): void {
    const reads = this.#reads.get(key)
    if (reads !== undefined) {
      reads.count++
      return
    }
    if (typeof key !== 'string' || key === '' || key.length > KEY_LENGTH_MAX || !isWellFormed(key)) return
    // At least a third goes, so the cost of sorting is spread over many keys.
    if (this.#reads.size >= 3 * this.#keysMax) this.#reads = new Map(this.#best())
    this.#reads.set(key, { count: 1 })
  }

  /** The most read first. */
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

/** The same cache, which also gives the keys of its reads to `record`. */
export function recording<V>(cache: Cache<V>, record: (key: string) => void): Cache<V> {
  const methodOf = (name: string | symbol, method: Method): unknown => {
    if (name === 'get' || name === 'getEntry' || name === 'getOrSet')
      return (key: string, second: unknown, third: unknown) => {
        record(key)
        return method(key, second, third)
      }
    if (name === 'mget' || name === 'getOrSetMany')
      return (keys: Iterable<string>, second: unknown, third: unknown) => {
        // The cache refuses it with its own error.
        if (typeof keys !== 'object' || keys?.[Symbol.iterator] === undefined)
          return method(keys, second, third)
        const list = [...keys]
        for (const key of list) record(key)
        return method(list, second, third)
      }
    return name === 'wrap' ? wrap.bind(undefined, view) : method
  }
  const methods = new Map<string | symbol, unknown>()
  // A proxy, so that methods that only some regions have are there, too.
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
