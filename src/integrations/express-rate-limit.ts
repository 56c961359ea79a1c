/**
 * A store for express-rate-limit. Each client has one counter, which expires at the end of that client's window.
 *
 * `count` atomically adds a hit on the key's primary, and returns the total and the remaining time. Every hit from
 * every process therefore gets a distinct total, and the middleware admits exactly as many requests as its limit. The
 * primary's clock determines when the window ends. This process only adds the remaining time to its own clock, so the
 * clocks need not agree.
 */

import { systemClock } from '../adapters/system/clock.ts'
import { parseSpanMs } from '../client/options/client-options.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import { type CacheOrOptions, CacheSource, checkCacheOption } from './cache-source.ts'
import { checkedKey } from './key-checks.ts'
import { clearUnder } from './key-range.ts'

const NAME = 'RingcacheRateLimitStore'

export interface RingcacheRateLimitStoreOptions {
  /**
   * An open cache, or the options of `connect`. In the options, `longKeys` defaults to `'hash'`. `shutdown` does not
   * close a cache that was passed in.
   */
  readonly cache: CacheOrOptions
  /** The prefix of every key, such as `limit:login:`. Limiters with the same prefix share their counts. */
  readonly prefix: string
}

const OPTIONS: readonly (keyof RingcacheRateLimitStoreOptions)[] = ['cache', 'prefix']

/** The hits of one client in its current window, and the end of that window. */
export interface RateLimitHits {
  totalHits: number
  resetTime: Date | undefined
}

/**
 * Keeps the counters of express-rate-limit in ringcache. Use one store per limiter. Any number of stores can share a
 * cache.
 */
export class RingcacheRateLimitStore {
  /** Tells express-rate-limit that other processes count the same keys. */
  readonly localKeys: boolean = false
  readonly prefix: string
  readonly #source: CacheSource
  #windowMs: number | undefined

  /** @throws CacheError INVALID_ARGUMENT when an option is wrong. */
  constructor(options: RingcacheRateLimitStoreOptions) {
    checkCacheOption(options, NAME)
    refuseUnknown(options, OPTIONS, NAME)
    // Require a prefix. With a default prefix, two limiters would silently count each other's hits.
    if (typeof options.prefix !== 'string' || options.prefix === '')
      throw invalidArgument(
        `${NAME} needs a prefix that no other limiter has, such as { prefix: 'limit:login:' }`,
      )
    this.prefix = options.prefix
    this.#source = new CacheSource(options.cache, NAME)
  }

  /** Sets the length of the window. The `rateLimit` function of express-rate-limit calls this method. */
  init(options: { readonly windowMs: number }): void {
    this.#windowMs = parseSpanMs(options.windowMs, 'windowMs')
  }

  /** Counts a hit. A client's first hit starts its window. */
  async increment(key: string): Promise<RateLimitHits> {
    const ttl = this.#windowMs
    if (ttl === undefined)
      throw invalidArgument(
        `${NAME} has no window: pass it to rateLimit({ store, windowMs }), with at least 1 ms`,
      )
    const cache = await this.#source.cache()
    const { value, ttlRemaining } = await cache.count(this.prefix + key, 1, { ttl })
    return hitsOf(value, ttlRemaining)
  }

  /**
   * Subtracts a hit, unless the count is 0 or the window has ended. Never rejects, so after a failure the hit may
   * remain counted.
   */
  async decrement(key: string): Promise<void> {
    try {
      const cache = await this.#source.cache()
      await cache.count(this.prefix + key, -1, { when: 'present', min: 0 })
    } catch {
      // Ignore the failure, because the response has already been sent. express-rate-limit 7 would leave a rejection
      // unhandled, and the process would exit.
    }
  }

  /**
   * Returns the client's current hit count without increasing it, or `undefined` if the client has no current window.
   */
  async get(key: string): Promise<RateLimitHits | undefined> {
    const cache = await this.#source.cache()
    const entry = await cache.getEntry<number>(this.prefix + checkedKey(key), {
      read: 'primary',
      maxStaleness: 0,
    })
    return entry && hitsOf(entry.value, entry.ttlRemaining)
  }

  /** Forgets the hits of one client. */
  async resetKey(key: string): Promise<void> {
    const cache = await this.#source.cache()
    await cache.delete(this.prefix + checkedKey(key))
  }

  /** Deletes every key that starts with the prefix. */
  async resetAll(): Promise<void> {
    await clearUnder(await this.#source.cache(), this.prefix)
  }

  /** Closes the cache if the store opened it. express-rate-limit does not call this. */
  async shutdown(): Promise<void> {
    await this.#source.close()
  }
}

function hitsOf(totalHits: number, remainingMs: number | undefined): RateLimitHits {
  const resetTime = remainingMs === undefined ? undefined : new Date(systemClock.wallMs() + remainingMs)
  return { totalHits, resetTime }
}
