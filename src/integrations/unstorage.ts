/**
 * A driver for unstorage, which also serves the caches of Nitro and Nuxt. Nitro's behaviour determines the design:
 *
 * - Nitro imports the default export of the module that its configuration names. It writes the options into the build
 *   as JSON, including the option `driver`.
 * - Nitro passes a `ttl` only if stale-while-revalidate is off. Without a default `ttl`, cached routes would never
 *   expire.
 * - Nitro creates the driver during the build, so the driver opens the cache only on the first call.
 * - Nitro never disposes of its prerenderer's storage, and an open client keeps a process alive. The driver therefore
 *   closes its own client when idle, and the next call opens a new client.
 *
 * unstorage calls the methods without `this`. It also splits `getItems` and `setItems` into single calls, which the
 * client batches.
 */

import { backgroundScheduler } from '../adapters/system/scheduler.ts'
import type { Cache } from '../client/cache.ts'
import { parseTtlMs } from '../client/options/client-options.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown, warnOfUnknown } from '../kernel/option-checks.ts'
import type { Timer } from '../kernel/scheduler.ts'
import type { Duration } from '../kernel/units.ts'
import { type CacheOrOptions, CacheSource, checkCacheOption, isCache } from './cache-source.ts'
import { checkedKey } from './key-checks.ts'
import { clearOwn, keysUnder, ownerMark } from './key-range.ts'
import { timeToLive } from './time-to-live.ts'

const NAME = 'ringcache/unstorage'
/** A client that the driver opened is closed after this time without a call. */
const IDLE_MS = 5_000

export interface UnstorageDriverOptions {
  /**
   * An open cache, or the options of `connect`. In the options, `longKeys` defaults to `'hash'`. `dispose` does not
   * close a cache that was passed in.
   */
  readonly cache: CacheOrOptions
  /** The prefix of every key, to which a colon is added. `''` adds nothing. Default: `unstorage`. */
  readonly base?: string
  /**
   * The time to live of items written without a `ttl`, in seconds (as everywhere in unstorage) or as a string with a
   * unit. 0 and `'never'` mean no expiry. Default: `1d`.
   */
  readonly ttl?: Duration
  /** The driver's module name, which Nitro includes in the options. The driver ignores it. */
  readonly driver?: string
}

const OPTIONS: readonly (keyof UnstorageDriverOptions)[] = ['cache', 'base', 'ttl', 'driver']

/**
 * The implemented part of unstorage's `Driver`. A `ttl` argument has the same format as the driver's `ttl` option, and
 * a returned `ttl` is in seconds.
 */
export interface UnstorageDriver {
  readonly name: string
  readonly flags: { readonly ttl: boolean }
  hasItem(key: string): Promise<boolean>
  getItem(key: string): Promise<string | null>
  getItemRaw(key: string): Promise<unknown>
  setItem(key: string, value: string, options?: { readonly ttl?: Duration }): Promise<void>
  setItemRaw(key: string, value: unknown, options?: { readonly ttl?: Duration }): Promise<void>
  removeItem(key: string): Promise<void>
  getMeta(key: string): Promise<{ ttl?: number } | null>
  getKeys(base?: string): Promise<string[]>
  clear(base?: string): Promise<void>
  dispose(): Promise<void>
}

/**
 * Creates the driver without connecting. It is also the default export.
 * @throws CacheError INVALID_ARGUMENT when an option is wrong.
 */
export function unstorageDriver(options: UnstorageDriverOptions): UnstorageDriver {
  checkCacheOption(options, NAME)
  refuseUnknown(options, OPTIONS, NAME)
  const { base = 'unstorage', ttl: defaultTtl = '1d' } = options
  if (ttlOf(defaultTtl) === 'passed') throw wrongTtl(defaultTtl)
  const prefix = withColon(base)
  const source = new IdleClosingSource(options.cache)

  const getItemRaw = (key: string): Promise<unknown> =>
    source.use(async (cache) => (await cache.get(prefix + checkedKey(key))) ?? null)
  const setItemRaw: UnstorageDriver['setItemRaw'] = (key, value, own) =>
    source.use(async (cache) => {
      warnOfUnknown(own, ['ttl'], `setItem of ${NAME}`)
      const ttl = ttlOf(own?.ttl ?? defaultTtl)
      await (ttl === 'passed'
        ? cache.delete(prefix + checkedKey(key))
        : cache.set(prefix + checkedKey(key), value, { ttl, ...ownerMark(cache, 'unstorage', prefix) }))
    })

  return {
    name: 'ringcache',
    flags: { ttl: true },
    hasItem: (key) => source.use((cache) => cache.has(prefix + checkedKey(key))),
    getItem: async (key) => textOf(await getItemRaw(key)),
    getItemRaw,
    setItem: setItemRaw,
    setItemRaw,
    removeItem: (key) => source.use(async (cache) => void (await cache.delete(prefix + checkedKey(key)))),
    getMeta: async (key) => {
      const ms = await source.use((cache) => cache.ttl(prefix + checkedKey(key)))
      if (ms === undefined) return null
      return Number.isFinite(ms) ? { ttl: Math.ceil(ms / 1000) } : {}
    },
    getKeys: (under = '') =>
      source.use(async (cache) => {
        const found = new Set<string>()
        for await (const keys of keysUnder(cache, prefix + withColon(under)))
          for (const key of keys) found.add(key.slice(prefix.length))
        return [...found]
      }),
    clear: (under = '') => source.use((cache) => clearOwn(cache, 'unstorage', prefix + withColon(under))),
    dispose: () => source.close(),
  }
}

/** @alias */
// biome-ignore lint/style/noDefaultExport: Nitro imports a driver as the default export of its module.
export default unstorageDriver

/**
 * Provides the cache to calls. If this source opened a client to a remote cluster, it closes the client after IDLE_MS
 * without a call.
 */
class IdleClosingSource {
  readonly #from: CacheOrOptions
  #source: CacheSource
  #closesWhenIdle: boolean
  #calls = 0
  #idle: Timer | undefined

  constructor(from: CacheOrOptions) {
    this.#from = from
    this.#source = new CacheSource(from, NAME)
    // Never close an embedded node for being idle, because it would lose its data.
    this.#closesWhenIdle = !isCache(from) && !from.embedded
  }

  async use<T>(call: (cache: Cache) => Promise<T>): Promise<T> {
    this.#idle?.cancel()
    this.#calls++
    try {
      return await call(await this.#source.cache())
    } finally {
      if (--this.#calls === 0 && this.#closesWhenIdle)
        this.#idle = backgroundScheduler.after(IDLE_MS, () => this.#replace())
    }
  }

  close(): Promise<void> {
    this.#closesWhenIdle = false
    this.#idle?.cancel()
    return this.#source.close()
  }

  #replace(): void {
    void this.#source.close()
    this.#source = new CacheSource(this.#from, NAME)
  }
}

function ttlOf(ttl: Duration): ReturnType<typeof timeToLive> {
  if (typeof ttl === 'number' && !Number.isNaN(ttl)) return timeToLive(ttl * 1000)
  // A string of digits, such as an environment variable, also means seconds.
  if (/^\d+$/.test(String(ttl))) return ttlOf(Number(ttl))
  try {
    return timeToLive(parseTtlMs(ttl))
  } catch {
    // Replace the client's error, whose message asks for milliseconds instead of seconds.
    throw wrongTtl(ttl)
  }
}

function wrongTtl(ttl: unknown): Error {
  return invalidArgument(`ttl is ${String(ttl)}; give seconds as a number, a string such as '1h', or 'never'`)
}

function withColon(base: string): string {
  if (typeof base !== 'string') throw invalidArgument("base must be a string, such as 'shop'")
  return base === '' || base.endsWith(':') ? base : `${base}:`
}

/**
 * Converts a stored item to text, because unstorage expects text from `getItem` and parses it. The item may have
 * another type if it was written with `setItemRaw`.
 */
function textOf(stored: unknown): string | null {
  if (stored === null || typeof stored === 'string') return stored
  return stored instanceof Uint8Array ? new TextDecoder().decode(stored) : JSON.stringify(stored)
}
