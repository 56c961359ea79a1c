/**
 * A store for Keyv 5 and 6, which also serves cache-manager, @nestjs/cache-manager and Cacheable through Keyv.
 *
 * Keyv wraps each value as `{ value, expires }` and passes it as JSON text, or as an object if serialization is turned
 * off. The store saves either form unchanged.
 *
 * Keyv 5 prefixes each key with the namespace, whereas Keyv 6 leaves that to the store. The store adds the namespace in
 * both cases, so that `clear` finds exactly the keys of one namespace, and strips it from the keys that `iterator`
 * returns.
 *
 * Keyv 5 passes the expiry as a duration. Keyv 6 does the same unless the store declares `capabilities.expires`. This
 * store does not declare that capability, because it could not distinguish a point in time from a very long duration.
 *
 * `deleteMany` returns one boolean for all keys to Keyv 5, and one boolean per key to Keyv 6, as Keyv's own stores do.
 * The store detects the version from the fact that only Keyv 6 reads `capabilities`.
 */

import { EventEmitter } from 'node:events'
import { resultsOfMset } from '../client/operations/mset-results.ts'
import type { SetOptions } from '../client/options/client-options.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { checkType } from '../kernel/option-checks.ts'
import { type CacheOrOptions, CacheSource } from './cache-source.ts'
import { checkedKey, keyList } from './key-checks.ts'
import { clearOwn, keysUnder, ownerMark } from './key-range.ts'
import { timeToLive } from './time-to-live.ts'

/** The maximum number of single-key calls that run concurrently. */
const CALLS_PER_PORTION = 1000

/** An entry for `setMany`, with its `ttl` in milliseconds. */
export interface KeyvRingcacheEntry {
  readonly key: string
  readonly value: unknown
  readonly ttl?: number | undefined
}

/**
 * A Keyv store backed by ringcache. Use one store per Keyv instance, because Keyv sets the store's `namespace`. Any
 * number of stores can share a cache.
 *
 * An entry whose `ttl` is omitted or 0 never expires, regardless of the region's default.
 */
export class KeyvRingcache extends EventEmitter {
  /** The namespace of this store's keys, which Keyv sets. */
  namespace: string | undefined = undefined
  /** Declares the dialect `redis`, because Keyv 5 offers `iterator` only for stores with a dialect that it knows. */
  readonly opts: Record<string, unknown> = { dialect: 'redis' }
  readonly #source: CacheSource
  #underKeyv6 = false

  /**
   * @param cache an open cache, or the options of `connect`. `disconnect` does not close a cache that was passed in.
   */
  constructor(cache: CacheOrOptions) {
    super()
    this.#source = new CacheSource(cache, 'KeyvRingcache')
  }

  /**
   * The store's capabilities. Keyv 6 reads this property when it is given the store, and Keyv 5 never does, so the
   * getter also detects the Keyv version.
   */
  get capabilities(): { readonly expires: false } {
    this.#underKeyv6 = true
    return { expires: false }
  }

  async get<T = unknown>(key: string): Promise<T | undefined> {
    try {
      const cache = await this.#source.cache()
      return (await cache.get(this.#prefix() + checkedKey(key))) as T | undefined
    } catch (error) {
      // Emit the error under Keyv 5, which silently treats a failed read as a miss. Keyv 6 reports the error itself.
      if (!this.#underKeyv6 && this.listenerCount('error') > 0) this.emit('error', error)
      throw error
    }
  }

  async getMany<T = unknown>(keys: readonly string[]): Promise<(T | undefined)[]> {
    const cache = await this.#source.cache()
    return (await cache.mget(this.#stored(keys))) as (T | undefined)[]
  }

  /**
   * Stores the value.
   * @param ttl the time to live in milliseconds. If it is omitted or 0, the entry does not expire.
   */
  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    const cache = await this.#source.cache()
    const life = timeToLive(ttl)
    const prefix = this.#prefix()
    if (life === 'passed') await cache.delete(prefix + checkedKey(key))
    else await cache.set(prefix + checkedKey(key), value, { ttl: life, ...ownerMark(cache, 'keyv', prefix) })
    return true
  }

  /** Returns whether each entry was stored. The first failure is emitted as `error`. */
  async setMany(entries: readonly KeyvRingcacheEntry[]): Promise<boolean[]> {
    if (!Array.isArray(entries) || !entries.every((entry) => 'key' in Object(entry)))
      throw invalidArgument('setMany takes [{ key, value, ttl }, …]')
    const cache = await this.#source.cache()
    const prefix = this.#prefix()
    const writes: [string, unknown, SetOptions][] = []
    const passed: string[] = []
    const mark = ownerMark(cache, 'keyv', prefix)
    for (const { key, value, ttl } of entries) {
      const life = timeToLive(ttl)
      if (life === 'passed') passed.push(prefix + checkedKey(key))
      else writes.push([prefix + checkedKey(key), value, { ttl: life, ...mark }])
    }
    const [outcomes] = await Promise.all([resultsOfMset(cache.mset(writes)), cache.mdelete(passed)])
    const failure = [...outcomes.values()].find((outcome) => outcome instanceof CacheError)
    if (failure !== undefined && this.listenerCount('error') > 0) this.emit('error', failure)
    return entries.map(({ key }) => !(outcomes.get(prefix + checkedKey(key)) instanceof CacheError))
  }

  /** Deletes the key, and returns whether it existed. */
  async delete(key: string): Promise<boolean> {
    const cache = await this.#source.cache()
    return cache.delete(this.#prefix() + checkedKey(key))
  }

  /**
   * Deletes the keys. Under Keyv 6, returns for each key whether it existed. Under Keyv 5, returns whether all existed.
   */
  async deleteMany(keys: readonly string[]): Promise<boolean | boolean[]> {
    const cache = await this.#source.cache()
    const deleted = await this.#forEach(keys, (key) => cache.delete(key))
    return this.#underKeyv6 ? deleted : deleted.every(Boolean)
  }

  async has(key: string): Promise<boolean> {
    const cache = await this.#source.cache()
    return cache.has(this.#prefix() + checkedKey(key))
  }

  async hasMany(keys: readonly string[]): Promise<boolean[]> {
    const cache = await this.#source.cache()
    return this.#forEach(keys, (key) => cache.has(key))
  }

  /** Deletes the entries of the namespace. Without a namespace, deletes the entries that Keyv stored without one. */
  async clear(): Promise<void> {
    await clearOwn(await this.#source.cache(), 'keyv', this.#prefix())
  }

  /** Iterates over the keys and values of the namespace. */
  async *iterator<T = unknown>(namespace: string | undefined = this.namespace): AsyncGenerator<[string, T]> {
    const cache = await this.#source.cache()
    const prefix = prefixOf(namespace)
    for await (const keys of keysUnder(cache, prefix)) {
      const values = await cache.mget(keys)
      for (const [index, key] of keys.entries()) {
        const value = values[index]
        if (value !== undefined) yield [key.slice(prefix.length), value as T]
      }
    }
  }

  /** Closes the cache if the store opened it. */
  async disconnect(): Promise<void> {
    await this.#source.close()
  }

  #prefix(): string {
    return prefixOf(this.namespace)
  }

  #stored(keys: readonly string[]): string[] {
    const prefix = this.#prefix()
    return keyList(keys).map((key) => prefix + checkedKey(key))
  }

  /** Calls `run` for each stored key, many at a time. Returns the answers in the order of the keys. */
  async #forEach(keys: readonly string[], run: (key: string) => Promise<boolean>): Promise<boolean[]> {
    const stored = this.#stored(keys)
    const answers: boolean[] = []
    while (answers.length < stored.length) {
      const portion = stored.slice(answers.length, answers.length + CALLS_PER_PORTION)
      answers.push(...(await Promise.all(portion.map(run))))
    }
    return answers
  }
}

/**
 * Returns the key prefix for a namespace: its name followed by a colon. Colons in the name are escaped, so that the
 * namespace `a` does not include the keys of the namespace `a:b`.
 */
function prefixOf(namespace: string | undefined): string {
  if (namespace === undefined || namespace === '') return ''
  checkType(namespace, 'namespace', 'string')
  return `${namespace.replace(/[%:]/g, (character) => encodeURIComponent(character))}:`
}
