/**
 * The BentoCache integration: a driver for the shared cache layer (L2) behind the memory layer, and a bus that notifies
 * other processes about changes.
 *
 * ```ts
 * bentostore().useL1Layer(memoryDriver()).useL2Layer(ringcacheDriver({ cache })).useBus(ringcacheBus({ cache }))
 * ```
 */

import type { Cache } from '../client/cache.ts'
import { CacheError } from '../kernel/errors.ts'
import { checkType, refuseUnknown } from '../kernel/option-checks.ts'
import { secondLayers } from './bentocache-bus.ts'
import { type CacheOrOptions, CacheSource, checkCacheOption } from './cache-source.ts'
import { checkedKey, keyList } from './key-checks.ts'
import { clearOwn, ownerMark } from './key-range.ts'
import { timeToLive } from './time-to-live.ts'

export { type RingcacheBus, type RingcacheBusOptions, ringcacheBus } from './bentocache-bus.ts'

/** The maximum number of attempts of `pull`, which retries if the entry changes between the read and the delete. */
const PULLS_MAX = 100

export interface RingcacheDriverOptions {
  /** An open cache, or the options of `connect`. `disconnect` does not close a cache that was passed in. */
  readonly cache: CacheOrOptions
  /** The prefix of every key, to which a colon is added. Default: the `prefix` of BentoCache, which is `bentocache`. */
  readonly prefix?: string
}

/** Creates the driver configuration to pass to BentoCache's `useL2Layer`. */
export function ringcacheDriver(options: RingcacheDriverOptions): {
  options: RingcacheDriverOptions
  factory: (config: RingcacheDriverOptions) => RingcacheDriver
} {
  checkCacheOption(options, 'ringcacheDriver')
  refuseUnknown(options, ['cache', 'prefix'], 'ringcacheDriver')
  secondLayers.count++
  return {
    options,
    factory: ({ cache, prefix }) => new RingcacheDriver(new CacheSource(cache, 'ringcacheDriver'), prefix),
  }
}

/**
 * Implements BentoCache's `L2CacheDriver`. An entry without a time to live never expires, even if the region has a
 * default time to live. BentoCache records invalidated tags in such entries, so they must not disappear.
 */
export class RingcacheDriver {
  readonly type = 'l2' as const
  readonly #source: CacheSource
  readonly #prefix: string
  /** The prefix of the driver from which the namespaces descend. If it is empty, their entries need a mark too. */
  readonly #rootPrefix: string

  /** Applications call `ringcacheDriver` instead of this constructor. */
  constructor(source: CacheSource, prefix = '', rootPrefix?: string) {
    checkType(prefix, 'prefix', 'string')
    this.#source = source
    this.#prefix = prefix.replace(/:+$/, '')
    this.#rootPrefix = rootPrefix ?? this.#prefix
  }

  /** Returns a driver for the keys in a namespace. Calling `clear` on the parent driver also clears the namespace. */
  namespace(namespace: string): RingcacheDriver {
    return new RingcacheDriver(this.#source, this.#key(namespace), this.#rootPrefix)
  }

  async get(key: string): Promise<string | undefined> {
    const cache = await this.#source.cache()
    return (await secondLayers.reads.addRead(key, cache.get(this.#key(key)))) as string | undefined
  }

  /** Returns the value and deletes it. If several calls run concurrently, only one call gets the value. */
  async pull(key: string): Promise<string | undefined> {
    const cache = await this.#source.cache()
    const stored = this.#key(key)
    for (let attempt = 0; attempt < PULLS_MAX; attempt++) {
      const entry = await cache.getEntry(stored, { read: 'primary' })
      if (entry === undefined) return undefined
      if (await cache.delete(stored, { when: { version: entry.version } })) return entry.value as string
    }
    throw new CacheError('OVERLOADED', `the entry changed ${PULLS_MAX} times while it was read and deleted`, {
      key: stored,
    })
  }

  /**
   * Stores the value.
   * @param ttl the time to live in milliseconds. If it is omitted or 0, the entry does not expire.
   */
  async set(key: string, value: string, ttl?: number): Promise<boolean> {
    const life = timeToLive(ttl)
    if (life === 'passed') await this.delete(key)
    // BentoCache has parsed a duration, so a small number must not get the warning that it may mean seconds.
    else
      await this.#write([key], (cache) =>
        cache.set(this.#key(key), value, {
          ttl: life === 'never' || life > 1e6 ? life : `${Math.ceil(life)}ms`,
          ...ownerMark(cache, 'bentocache', this.#rootPrefix),
        }),
      )
    return true
  }

  async clear(): Promise<void> {
    await this.#write(undefined, (cache) =>
      clearOwn(cache, 'bentocache', this.#prefix === '' ? '' : `${this.#prefix}:`),
    )
  }

  delete(key: string): Promise<boolean> {
    return this.#write([key], (cache) => cache.delete(this.#key(key)))
  }

  async deleteMany(keys: readonly string[]): Promise<boolean> {
    const list = keyList(keys)
    await this.#write(list, (cache) => cache.mdelete(list.map((key) => this.#key(key))))
    return true
  }

  /** Closes the cache if the driver opened it. */
  async disconnect(): Promise<void> {
    await this.#source.close()
  }

  /** @param keys undefined for a write of all keys */
  async #write<T>(keys: readonly string[] | undefined, write: (cache: Cache) => Promise<T>): Promise<T> {
    return secondLayers.reads.addWrite(keys, write(await this.#source.cache()))
  }

  #key(key: string): string {
    return this.#prefix === '' ? key : `${this.#prefix}:${checkedKey(key)}`
  }
}
