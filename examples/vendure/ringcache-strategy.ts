/**
 * A cache strategy for Vendure 3 that keeps its entries in a ringcache cluster. Copy this file into your project.
 *
 * Vendure logs what a strategy throws and goes on with its database, so failures need no handling here.
 * It waits only 50 ms for its session cache. A logout still follows a write that takes longer, because the calls of a client
 * on one key keep their order.
 */

import type { SystemOptions } from '@vendure/core'
import { type Cache, type ConnectOptions, connect } from 'ringcache'

/** Vendure does not export these by name. */
type CacheStrategy = NonNullable<SystemOptions['cacheStrategy']>
type SetCacheKeyOptions = Parameters<CacheStrategy['set']>[2]

/** Vendure never repeats a removal, so it waits for the cluster as long as a call can. */
const REMOVAL_TIMEOUT_MS = 30_000

export class RingcacheStrategy implements CacheStrategy {
  readonly #options: ConnectOptions
  #opened: Promise<Cache> | undefined

  constructor(options: ConnectOptions) {
    this.#options = options
  }

  /** Vendure may use the cache before it calls this, and may start again with the same strategy, as after `populate`. */
  async init(): Promise<void> {
    if ((await this.#opened)?.status === 'closed') this.#opened = undefined
    await this.#open()
  }

  async destroy(): Promise<void> {
    await (await this.#opened)?.close({ drain: true })
  }

  async get<T>(key: string): Promise<T | undefined> {
    const cache = await this.#open()
    return cache.get<T>(key)
  }

  async set(key: string, value: unknown, { ttl, tags = [] }: SetCacheKeyOptions = {}): Promise<void> {
    const cache = await this.#open()
    try {
      await cache.set(key, value, { ttl: ttl || 'never', tags })
    } catch (error) {
      // The old value must not stay.
      await cache.delete(key)
      throw error
    }
  }

  async delete(key: string): Promise<void> {
    const cache = await this.#open()
    await cache.delete(key, { timeout: REMOVAL_TIMEOUT_MS })
  }

  async invalidateTags(tags: string[]): Promise<void> {
    const cache = await this.#open()
    await cache.invalidateTags(tags, { timeout: REMOVAL_TIMEOUT_MS })
  }

  /** Not in the constructor, because tools that only read the configuration would never exit. */
  #open(): Promise<Cache> {
    this.#opened ??= connect({ longKeys: 'hash', ...this.#options, lazy: true })
    return this.#opened
  }
}
