/**
 * A store for Keyv 5 and 6, and through it for cache-manager, @nestjs/cache-manager and Cacheable.
 *
 * Keyv wraps each value as `{ value, expires }` and hands it over as JSON text, or as it is where serialization is
 * turned off. The store keeps what it is given.
 *
 * Keys: Keyv 5 puts the namespace in front of each key, Keyv 6 leaves that to the store. The store adds it in both cases,
 * so that `clear` finds exactly the keys of one namespace, and removes it again from what `iterator` returns.
 *
 * Times: Keyv 6 gives a remaining time, as Keyv 5 does, to a store that does not declare `capabilities.expires`. That is
 * why this one does not: it could not tell a point in time from a very long duration.
 *
 * Answers: `deleteMany` returns one answer for all keys to Keyv 5, and one for each key to Keyv 6, as their own stores do.
 * Only Keyv 6 reads `capabilities`; that tells them apart.
 */

import { EventEmitter } from 'node:events'
import type { SetOptions } from '../client/options/client-options.ts'
import { CacheError } from '../kernel/errors.ts'
import { type CacheOrOptions, CacheSource } from './cache-source.ts'
import { clearUnder, keysUnder } from './key-range.ts'
import { timeToLive } from './time-to-live.ts'

/** Calls for single keys that are sent together. */
const CALLS_PER_PORTION = 1000

/** An entry of `setMany`; `ttl` in milliseconds. */
export interface KeyvRingcacheEntry {
  readonly key: string
  readonly value: unknown
  readonly ttl?: number | undefined
}

/**
 * Use one store for each Keyv: a Keyv sets the store's `namespace`. Any number of stores can share a cache.
 *
 * An entry without a `ttl`, or with 0, does not expire, whatever the default of the region.
 */
export class KeyvRingcache extends EventEmitter {
  /** Set by Keyv. */
  namespace: string | undefined = undefined
  /** Keyv 5 offers `iterator` only for stores that name one of the dialects it knows. */
  readonly opts: Record<string, unknown> = { dialect: 'redis' }
  readonly #source: CacheSource
  #underKeyv6 = false

  /** @param cache an open cache, which stays open after `disconnect`, or the options of `connect` */
  constructor(cache: CacheOrOptions) {
    super()
    this.#source = new CacheSource(cache, 'KeyvRingcache')
  }

  /** Read by Keyv 6 when it gets the store. */
  get capabilities(): { readonly expires: false } {
    this.#underKeyv6 = true
    return { expires: false }
  }

  async get<T = unknown>(key: string): Promise<T | undefined> {
    try {
      const cache = await this.#source.cache()
      return (await cache.get(this.#prefix() + key)) as T | undefined
    } catch (error) {
      // Keyv 5 treats a failed read as a miss and reports it nowhere. Keyv 6 reports it.
      if (!this.#underKeyv6 && this.listenerCount('error') > 0) this.emit('error', error)
      throw error
    }
  }

  async getMany<T = unknown>(keys: readonly string[]): Promise<(T | undefined)[]> {
    const cache = await this.#source.cache()
    return (await cache.mget(this.#stored(keys))) as (T | undefined)[]
  }

  /** @param ttl milliseconds; none, or 0: the entry does not expire */
  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    const cache = await this.#source.cache()
    const life = timeToLive(ttl)
    if (life === 'passed') await cache.delete(this.#prefix() + key)
    else await cache.set(this.#prefix() + key, value, { ttl: life })
    return true
  }

  /** Returns whether each entry was stored. The first failure is emitted as `error`. */
  async setMany(entries: readonly KeyvRingcacheEntry[]): Promise<boolean[]> {
    const cache = await this.#source.cache()
    const prefix = this.#prefix()
    const writes: [string, unknown, SetOptions][] = []
    const passed: string[] = []
    for (const { key, value, ttl } of entries) {
      const life = timeToLive(ttl)
      if (life === 'passed') passed.push(prefix + key)
      else writes.push([prefix + key, value, { ttl: life }])
    }
    const [outcomes] = await Promise.all([cache.mset(writes), cache.mdelete(passed)])
    const failure = [...outcomes.values()].find((outcome) => outcome instanceof CacheError)
    if (failure !== undefined && this.listenerCount('error') > 0) this.emit('error', failure)
    return entries.map(({ key }) => !(outcomes.get(prefix + key) instanceof CacheError))
  }

  /** Returns whether there was an entry. */
  async delete(key: string): Promise<boolean> {
    const cache = await this.#source.cache()
    return cache.delete(this.#prefix() + key)
  }

  /** Returns whether there was an entry: for every key in one answer, or under Keyv 6 for each. */
  async deleteMany(keys: readonly string[]): Promise<boolean | boolean[]> {
    const cache = await this.#source.cache()
    const deleted = await this.#forEach(keys, (key) => cache.delete(key))
    return this.#underKeyv6 ? deleted : deleted.every(Boolean)
  }

  async has(key: string): Promise<boolean> {
    const cache = await this.#source.cache()
    return cache.has(this.#prefix() + key)
  }

  async hasMany(keys: readonly string[]): Promise<boolean[]> {
    const cache = await this.#source.cache()
    return this.#forEach(keys, (key) => cache.has(key))
  }

  /** Deletes the entries of the namespace; without a namespace, every entry that the cache shows. */
  async clear(): Promise<void> {
    await clearUnder(await this.#source.cache(), this.#prefix())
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
    return keys.map((key) => prefix + key)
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

/** The namespace up to the first colon. Colons in it are escaped, so that `a` does not contain `a:b`. */
function prefixOf(namespace: string | undefined): string {
  if (namespace === undefined || namespace === '') return ''
  return `${namespace.replace(/[%:]/g, (character) => encodeURIComponent(character))}:`
}
