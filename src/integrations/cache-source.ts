/**
 * The cache that an integration works on: one that the application has opened and closes itself, or the options of
 * `connect`, with which the first call opens a cache of the integration's own.
 *
 * That cache is lazy unless the options say otherwise: while no node answers, calls fail within their `timeout`, not only after
 * each has waited for `connectTimeout`.
 */

import { inSharedContext } from '../adapters/system/async-context.ts'
import type { Cache } from '../client/cache.ts'
import type { PlaceOptions } from '../client/connect.ts'
import type { ConnectOptions } from '../client/options/client-options.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'

/** An open cache, or the options of `connect`. */
export type CacheOrOptions = Cache | (ConnectOptions & PlaceOptions)

export class CacheSource {
  readonly #from: CacheOrOptions
  readonly #onOpen: (cache: Cache) => void
  #opening: Promise<Cache> | undefined
  #closed = false

  /**
   * @param user how error messages name the integration
   * @param onOpen is called once with the cache: at once if it is open already
   * @throws CacheError INVALID_ARGUMENT when `from` is neither.
   */
  constructor(from: CacheOrOptions, user: string, onOpen: (cache: Cache) => void = () => {}) {
    const wanted = "a cache, or the options of connect, such as { nodes: ['127.0.0.1:7401'] }"
    if (typeof from !== 'object' || from === null) throw invalidArgument(`${user} needs ${wanted}`)
    if ('then' in from)
      throw invalidArgument(`${user} needs ${wanted}, not a promise: write await connect(…)`)
    this.#from = from
    this.#onOpen = onOpen
    if (isCache(from)) onOpen(from)
  }

  /** Returns the cache. Opens it if necessary; after a failure the next call tries again. */
  async cache(): Promise<Cache> {
    if (isCache(this.#from)) return this.#from
    if (this.#closed) throw new CacheError('CLOSED', 'the cache of this integration was closed')
    // The client is loaded only now, and must not take the async context of the first request for that of all.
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
      const cache = await connect({ lazy: true, ...options })
      this.#onOpen(cache)
      return cache
    } catch (error) {
      this.#opening = undefined
      throw error
    }
  }
}

/**
 * For integrations that take the cache as one of several options.
 * @throws CacheError INVALID_ARGUMENT that shows where it belongs.
 */
export function checkCacheOption(options: unknown, user: string): void {
  if (typeof options === 'object' && options !== null && 'cache' in options && options.cache !== undefined)
    return
  throw invalidArgument(
    `${user} needs the option cache, which is a cache or the options of connect, such as { cache: { nodes: ['127.0.0.1:7401'] } }`,
  )
}

/** For libraries whose keys have no limit: makes `longKeys: 'hash'` the default. Leaves wrong arguments for CacheSource to refuse. */
export function withLongKeys(from: CacheOrOptions): CacheOrOptions {
  if (typeof from !== 'object' || from === null || 'then' in from || isCache(from)) return from
  return { longKeys: 'hash', ...from }
}

export function isCache(from: CacheOrOptions): from is Cache {
  return 'getEntry' in from && typeof from.getEntry === 'function'
}
