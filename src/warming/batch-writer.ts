/**
 * Writes one batch of a warming source into the cache, and counts each item as stored, skipped or failed.
 *
 * - A row is stored only if its key has no entry, so it never overwrites another write. It is also skipped if its tags
 *   were invalidated, or this client has changed its key, since the run began (client/loading/read-point.ts).
 * - A key is loaded under a fill lease (the exclusive right to fill the entry), which is acquired before the loader
 *   runs. A write, delete or invalidation ends the lease.
 * - An error that concerns a single key or value is counted, and an outage is retried. Any other error ends the run,
 *   because it would repeat for every item.
 */

import { CacheClient } from '../client/cache-client.ts'
import { encodeTags } from '../client/calls/mutation.ts'
import { RegionCalls } from '../client/calls/region-calls.ts'
import { checkKey } from '../client/calls/target.ts'
import { ValueMismatch } from '../client/codecs/value-format.ts'
import type { NotStored } from '../client/connection/connection-status.ts'
import {
  ADJUST_LOAD,
  FailedLoad,
  type GetOrSetOptions,
  isKeyFailure,
  type LoaderOfMany,
} from '../client/loading/load-options.ts'
import { ReadPoint } from '../client/loading/read-point.ts'
import { resultsOfMset } from '../client/operations/mset-results.ts'
import { READ_POINT } from '../client/operations/set.ts'
import { parseTtlMs, type SetOptions } from '../client/options/client-options.ts'
import { isOtherVersion, refuseOtherVersion } from '../client/other-package.ts'
import { CacheError, type ErrorCode, invalidArgument, quoteKey, toCacheError } from '../kernel/errors.ts'
import type { Version } from '../kernel/ids.ts'
import { uniform } from '../kernel/random.ts'
import { backoffMs } from '../kernel/timing/backoff.ts'
import { isOutage, retrying } from '../kernel/timing/retrying.ts'
import { nextTurn, sleep } from '../kernel/timing/sleep.ts'
import type { Plan } from './options.ts'
import type { Services } from './services.ts'

type Row = readonly [key: string, value: unknown, options: SetOptions]

const PER_ITEM_ERRORS: ReadonlySet<ErrorCode> = new Set(['KEY_TOO_LARGE', 'VALUE_TOO_LARGE', 'SERIALIZATION'])
const FAILURES_MAX = 10
/** The number of retries during an outage. Together with the client's own retries, they outlast a failover. */
const RETRIES_MAX = 4
/**
 * The `cacheTimeout` of warming loads. It is so high that a load waits for the cluster until the client's own
 * `timeout`. Giving up on the cluster earlier would be pointless, because the loaded value could not be stored.
 */
const CACHE_TIMEOUT_MS = 30_000
const BACKOFF = { firstMs: 500, maxMs: 4000 }

export class BatchWriter<T> {
  stored = 0
  skipped = 0
  failed = 0
  readonly failures: { readonly key: string; readonly error: unknown }[] = []
  readonly #services: Services
  readonly #plan: Plan<T>
  readonly #signal: AbortSignal
  /**
   * The time to live of stored rows, or 0 for no expiry. It is undefined until the default of the client or region is
   * known.
   */
  #ttlMs: number | undefined
  /** The latest error caused by an outage, which is thrown when the retries run out. */
  #outage: CacheError | undefined
  /** The moment before a source of rows was opened. */
  #readPoint: ReadPoint | undefined

  constructor(services: Services, plan: Plan<T>, signal: AbortSignal) {
    this.#services = services
    this.#plan = plan
    this.#signal = signal
    this.#ttlMs = plan.options.ttl === undefined ? undefined : parseTtlMs(plan.options.ttl)
  }

  /**
   * Whether the writer has yet to learn the default time to live, which it needs in order to add jitter. The writer
   * learns the default by reading back a stored entry. Rows stored before that get no jitter, and expire together.
   */
  get lacksTtl(): boolean {
    return this.#plan.kind === 'rows' && this.#ttlMs === undefined && this.#plan.ttlJitter > 0
  }

  /** Call this before a source of rows is opened, and `end` after the run. */
  async beginRows(): Promise<void> {
    const { cache } = this.#services
    refuseOtherVersion(cache, 'warming from rows')
    if (!(cache instanceof CacheClient))
      throw invalidArgument(
        'warming from rows needs a cache from connect, not a wrapper: pass that cache, or warm from keys with the option load',
      )
    const readPoint = new ReadPoint(new RegionCalls(cache.core, cache.handle))
    this.#readPoint = readPoint
    const signal = this.#signal
    const goesOn = (error: CacheError, retries: number): boolean => isOutage(error) && retries < RETRIES_MAX
    await retrying(this.#services, { ...BACKOFF, goesOn }, signal, () => readPoint.fetchStamps({ signal }))
  }

  end(): void {
    this.#readPoint?.end()
  }

  async write(items: readonly T[]): Promise<void> {
    const { kind, options } = this.#plan
    const { cache } = this.#services
    const byKey = new Map<string, T>()
    for (const item of items) {
      const key = this.#keyOf(item)
      if (byKey.has(key)) this.skipped++
      else if (!(cache instanceof CacheClient) || this.#passes(key, () => checkKey(cache.handle, key)))
        byKey.set(key, item)
    }
    if (kind === 'rows') return this.#retrying(this.#rowsOf(byKey), (rows) => this.#set(rows))
    const { load } = options
    return this.#retrying([...byKey.keys()], (keys) => (load ? this.#load(keys, load) : this.#read(keys)))
  }

  /**
   * Runs `attempt`, and retries with backoff for the items that failed because of an outage.
   * @param attempt returns the items to retry. A thrown error is never retried, because it may come from the loader.
   */
  async #retrying<I>(items: I[], attempt: (items: I[]) => Promise<I[]>): Promise<void> {
    const { scheduler, random } = this.#services
    for (let left = items, retries = 0; left.length > 0; retries++) {
      if (retries > RETRIES_MAX) throw this.#outage
      if (retries > 0) await sleep(scheduler, backoffMs(BACKOFF, retries - 1, random), this.#signal)
      left = await attempt(left)
    }
  }

  #keyOf(item: T): string {
    const { key: keyOf } = this.#plan.options
    const key: unknown = keyOf === undefined ? item : keyOf(item)
    if (typeof key === 'string') return key
    throw invalidArgument(
      keyOf === undefined
        ? `the source has an item of type ${typeof key}: give keys, or the option key, such as (row) => 'user:' + row.id`
        : `the option key returned a value of type ${typeof key}: return a string`,
    )
  }

  #rowsOf(byKey: ReadonlyMap<string, T>): Row[] {
    const { entry, ttlJitter, options } = this.#plan
    const ttlMs = this.#ttlMs
    const rows: Row[] = []
    for (const [key, item] of byKey) {
      const value = options.value === undefined ? item : options.value(item)
      if (value === undefined) {
        this.skipped++
        continue
      }
      const share = 1 - ttlJitter * uniform(this.#services.random)
      const ttl = ttlMs === 0 ? 'never' : ttlMs && Math.ceil(ttlMs * share)
      const own = { when: 'absent', ttl, ...entry, [READ_POINT]: this.#readPoint } as const
      const tags = typeof options.tags === 'function' ? options.tags(item) : undefined
      if (tags === undefined) rows.push([key, value, own])
      else if (this.#passes(key, () => encodeTags(tags))) rows.push([key, value, { ...own, tags }])
    }
    return rows
  }

  async #set(allRows: Row[]): Promise<Row[]> {
    const rows = allRows.filter(([key]) => !this.#readPoint?.isOutdated(key))
    this.skipped += allRows.length - rows.length
    const outcomes = await resultsOfMset(this.#services.cache.mset(rows))
    const again = new Set<string>()
    let sample: [string, Version] | undefined
    for (const [key, outcome] of outcomes) {
      if (!(outcome instanceof CacheError)) {
        this.stored++
        sample ??= [key, outcome]
      } else if (outcome.code === 'CONDITION_FAILED') this.skipped++
      else if (this.#isRetried(key, outcome)) again.add(key)
    }
    if (this.lacksTtl && sample !== undefined) await this.#learnTtl(...sample)
    return again.size === 0 ? [] : rows.filter(([key]) => again.has(key))
  }

  async #learnTtl(key: string, { partitionEpoch, sequence }: Version): Promise<void> {
    // A failed read is ignored, because the next batch tries again.
    const entry = await this.#services.cache.getEntry(key, { read: 'primary' }).catch(() => undefined)
    if (entry?.version.partitionEpoch !== partitionEpoch || entry.version.sequence !== sequence) return
    this.#ttlMs = entry.expiresAt === undefined ? 0 : entry.expiresAt - entry.createdAt
  }

  async #load(keys: string[], load: LoaderOfMany<unknown>): Promise<string[]> {
    const { entry, ttlJitter, options } = this.#plan
    const loaded = new Set<string>()
    const keyFailures = new Set<unknown>()
    const noting: LoaderOfMany<unknown> = async (missing, context) => {
      for (const key of missing) loaded.add(key)
      const result = await load(missing, context)
      // `getOrSetMany` refuses any other result, with advice.
      if (Array.isArray(result) || result instanceof Map)
        for (const value of result.values()) if (isKeyFailure(value)) keyFailures.add(value)
      return result
    }
    const own = { ...entry, ...this.#loadOptions(), ttl: options.ttl, ttlJitter, signal: this.#signal }
    const { values, misses } = await this.#watching(() =>
      this.#services.cache.getOrSetMany(keys, noting, own),
    )
    return keys.filter((key, i) => {
      const value = values[i]
      if (!(value instanceof FailedLoad))
        return this.#count(key, loaded.has(key) && value !== undefined, misses.get(key))
      // A `ValueMismatch` or an error that the loader has returned fails only this key. Any other error ends the run.
      if (!(value.error instanceof ValueMismatch || keyFailures.has(value.error))) throw value.error
      this.#fail(key, value.error)
      return false
    })
  }

  async #read(keys: string[]): Promise<string[]> {
    const { copy } = this.#plan
    try {
      if (copy === undefined) return await this.#find(keys)
      const { sent, dropped } = await copy(keys, this.#signal)
      this.stored += sent
      this.failed += dropped
      this.skipped += keys.length - sent - dropped
      return []
    } catch (error) {
      if (!(error instanceof CacheError && isOutage(error))) throw error
      this.#outage = error
      return keys
    }
  }

  /**
   * Reads the keys, so that a database-backed region loads any missing entries. Every key with a value is counted as
   * stored, because a read does not reveal whether it caused a load.
   */
  async #find(keys: string[]): Promise<string[]> {
    const { ttlJitter, options } = this.#plan
    let hasStore = false
    const adjust = (ofRegion: GetOrSetOptions): GetOrSetOptions => {
      hasStore = true
      return {
        ...ofRegion,
        ...this.#loadOptions(),
        ttlJitter: options.ttlJitter ?? ofRegion.ttlJitter ?? ttlJitter,
      }
    }
    const own = { signal: this.#signal, [ADJUST_LOAD]: adjust }
    const { values, misses } = await this.#watching(() => this.#services.cache.mget(keys, own))
    if (!hasStore && (options.refresh === true || options.ttlJitter !== undefined))
      throw invalidArgument('refresh and ttlJitter need the option load, or a region with a store')
    return keys.filter((key, i) => {
      const value = values[i]
      if (value instanceof FailedLoad) return this.#isRetried(key, toCacheError(value.error))
      return this.#count(key, value !== undefined, misses.get(key))
    })
  }

  #loadOptions(): GetOrSetOptions {
    const fresh = this.#plan.options.refresh === true
    // `returnEarly` is turned off regardless of the region's options, so that a key is counted only after it has really
    // been stored.
    const options = { fresh, returnEarly: false, cacheTimeout: CACHE_TIMEOUT_MS }
    // A client of another version does not know this class, so the failure of one key fails its whole batch.
    return isOtherVersion(this.#services.cache) ? options : { ...options, fallback: FailedLoad }
  }

  /**
   * Runs `read` while listening for the client's `notStored` events.
   * @returns the values read, and the event of each key that was loaded but not stored
   */
  async #watching(
    read: () => Promise<unknown[]>,
  ): Promise<{ values: unknown[]; misses: Map<string, NotStored> }> {
    const { cache, notStored, scheduler } = this.#services
    const misses = new Map<string, NotStored>()
    const note = (what: NotStored): void => {
      if (what.region === cache.regionName) misses.set(what.key, what)
    }
    notStored.add(note)
    try {
      const values = await read()
      // The wait is needed because the client emits `notStored` only at the end of the event-loop turn.
      await nextTurn(scheduler)
      return { values, misses }
    } finally {
      notStored.delete(note)
    }
  }

  /** Counts a key as stored, skipped or failed. @returns true if the key must instead be retried after an outage */
  #count(key: string, isLoaded: boolean, miss: NotStored | undefined): boolean {
    if (!isLoaded || miss?.reason === 'superseded') this.skipped++
    else if (miss === undefined) this.stored++
    else if (miss.reason === 'late') this.#fail(key, tooLate(key))
    else return this.#isRetried(key, toCacheError(miss.error))
    return false
  }

  /** Returns whether `check` succeeds. If `check` throws, the item is counted as failed. */
  #passes(key: string, check: () => void): boolean {
    try {
      check()
      return true
    } catch (error) {
      this.#fail(key, error)
      return false
    }
  }

  /**
   * Returns true for an outage, which is retried. An error that concerns only this key or value is counted as a
   * failure.
   * @throws any other error
   */
  #isRetried(key: string, error: CacheError): boolean {
    if (PER_ITEM_ERRORS.has(error.code)) {
      this.#fail(key, error)
      return false
    }
    if (!isOutage(error)) throw error
    this.#outage = error
    return true
  }

  #fail(key: string, error: unknown): void {
    if (this.failed++ < FAILURES_MAX) this.failures.push({ key, error })
  }
}

function tooLate(key: string): CacheError {
  const text = `loading ${quoteKey(key)} took longer than its lease lasts: give a smaller batchSize`
  return new CacheError('TIMEOUT', text, { key })
}
