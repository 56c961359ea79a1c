/**
 * Provides the cache that an integration uses. The application passes either an open cache, which it closes itself, or
 * the options of `connect`. With options, the integration opens its own cache on the first call.
 *
 * That cache connects lazily unless the options say otherwise. While no node answers, calls therefore fail within their
 * `timeout`, instead of each waiting for `connectTimeout`. It also hashes long keys, because the libraries do not limit their length.
 */

import { inSharedContext } from '../adapters/system/async-context.ts'
import type { Cache } from '../client/cache.ts'
import type { PlaceOptions } from '../client/connect.ts'
import type { ConnectOptions } from '../client/options/client-options.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { ignoredArguments } from '../kernel/option-checks.ts'

/** An open cache, or the options of `connect`. */
export type CacheOrOptions = Cache | (ConnectOptions & PlaceOptions)

export class CacheSource {
  readonly #from: CacheOrOptions
  readonly #user: string
  readonly #onOpen: (cache: Cache) => void
  #opening: Promise<Cache> | undefined
  #closed = false
  #warns = true

  /**
   * @param user the name of the integration, for error messages
   * @param onOpen is called once with the cache, immediately if the cache is already open
   * @throws CacheError INVALID_ARGUMENT if `from` is neither a cache nor an options object
   */
  constructor(from: CacheOrOptions, user: string, onOpen: (cache: Cache) => void = () => {}) {
    const wanted = "a cache, or the options of connect, such as { nodes: ['127.0.0.1:7401'] }"
    if (typeof from !== 'object' || from === null) throw invalidArgument(`${user} needs ${wanted}`)
    if ('then' in from)
      throw invalidArgument(`${user} needs ${wanted}, not a promise: write await connect(…)`)
    this.#from = from
    this.#user = user
    this.#onOpen = onOpen
    if (isCache(from)) onOpen(from)
  }

  /** Switches the warning off, for an integration that reports its failures itself. */
  silent(): this {
    this.#warns = false
    return this
  }

  /** Returns the cache. Opens it if necessary; after a failure the next call tries again. */
  async cache(): Promise<Cache> {
    if (isCache(this.#from)) return this.#from
    if (this.#closed) throw new CacheError('CLOSED', 'the cache of this integration was closed')
    // Load and connect the client outside the caller's async context. Otherwise the client would keep the context of
    // the first request and use it for all requests.
    this.#opening ??= inSharedContext((options) => this.#open(options), this.#from)
    return this.#opening
  }

  /** Closes the cache if this source opened it. */
  async close(): Promise<void> {
    this.#closed = true
    const cache = await this.#opening?.catch(() => undefined)
    await cache?.close()
  }

  async #open(options: Exclude<CacheOrOptions, Cache>): Promise<Cache> {
    try {
      const { connect } = await import('../client/connect.ts')
      const cache = await connect({ lazy: true, longKeys: 'hash', ...options })
      this.#onOpen(cache)
      return cache
    } catch (error) {
      this.#opening = undefined
      // Libraries such as cache-manager hide the errors of their stores.
      if (this.#warns)
        ignoredArguments.warn(
          `${this.#user} cannot open its cache, so nothing is cached: ${toCacheError(error).message}`,
          `open ${this.#user}`,
        )
      throw error
    }
  }
}

/**
 * Checks that an integration's options include the option `cache`.
 * @throws CacheError INVALID_ARGUMENT with an example of how to pass the cache
 */
export function checkCacheOption(options: unknown, user: string): void {
  if (typeof options === 'object' && options !== null && 'cache' in options && options.cache !== undefined)
    return
  throw invalidArgument(
    `${user} needs the option cache, which is a cache or the options of connect, such as { cache: { nodes: ['127.0.0.1:7401'] } }`,
  )
}

export function isCache(from: CacheOrOptions): from is Cache {
  return 'getEntry' in from && typeof from.getEntry === 'function'
}
