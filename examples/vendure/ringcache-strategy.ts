/**
 * A cache strategy for Vendure 3 that keeps its entries in a ringcache cluster. Copy this file into your project.
 *
 * Failures need no handling here, because Vendure logs a strategy's errors and falls back to its database.
 *
 * Vendure waits only 50 ms for its session cache, so a logout can begin while a write of the session is still in
 * flight. The late write cannot undo the logout, because the client keeps the calls on one key in order.
 */

import type { SystemOptions } from '@vendure/core'
import { type Cache, type ConnectOptions, connect } from 'ringcache'

/** These two types are derived from `SystemOptions`, because Vendure does not export them by name. */
type CacheStrategy = NonNullable<SystemOptions['cacheStrategy']>
type SetCacheKeyOptions = Parameters<CacheStrategy['set']>[2]

/** Deletes and invalidations use the longest timeout that a call can have, because Vendure never retries them. */
const REMOVAL_TIMEOUT_MS = 30_000

export class RingcacheStrategy implements CacheStrategy {
  readonly #options: ConnectOptions
  #opened: Promise<Cache> | undefined

  constructor(options: ConnectOptions) {
    this.#options = options
  }

  /**
   * Opens the client, or reopens a closed client. Vendure may use the cache before it calls `init`, and may restart
   * with the same strategy object, for example after `populate`.
   */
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
      // After a failed write, the key is deleted so that its outdated value is not served.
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

  /**
   * Connects on first use. Connecting in the constructor would prevent tools that only read the configuration from
   * exiting.
   */
  #open(): Promise<Cache> {
    this.#opened ??= connect({ longKeys: 'hash', ...this.#options, lazy: true })
    return this.#opened
  }
}
