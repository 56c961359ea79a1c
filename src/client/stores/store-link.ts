/**
 * All calls of one DataStore: each has a time limit, and fails with a CacheError. Makes the stamps of writes, and finds the
 * rows of a batch that the database refuses.
 */

import { CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { ClientCore } from '../client-core.ts'
import { Breaker } from '../loading/breaker.ts'
import type { RegionMeter } from '../observing/region-meter.ts'
import type { StoreRow } from './data-store.ts'
import { SharedQuery } from './shared-query.ts'
import type { Owner } from './store-mutations.ts'
import type { StoreSettings } from './store-options.ts'

/** By key: why the database refused the row. */
export type Refusals = ReadonlyMap<string, Error>

/** The answers of the nodes to concurrent misses arrive within about this time. */
const GATHER_MS = 2

export class StoreLink {
  readonly settings: StoreSettings
  readonly #core: ClientCore
  readonly #regionName: string
  readonly #breaker: Breaker
  readonly #meter: RegionMeter
  readonly #loads: SharedQuery<undefined, ReadonlyMap<string, unknown>>
  readonly #writes: SharedQuery<StoreRow<unknown>, Refusals>
  #generation: { readonly owner: string; readonly number: Promise<number> } | undefined

  constructor(core: ClientCore, regionName: string, settings: StoreSettings) {
    const { scheduler, pending } = core
    const { batchSize } = settings
    this.settings = settings
    this.#core = core
    this.#regionName = regionName
    this.#breaker = new Breaker(core.ports.clock, core.settings.breaker)
    this.#meter = core.meter.of(regionName)
    this.#loads = new SharedQuery({
      scheduler,
      batchSize,
      gatherMs: () => (pending.count > 0 ? GATHER_MS : 0),
      run: (items) => this.#load([...items.keys()]),
    })
    this.#writes = new SharedQuery({
      scheduler,
      batchSize,
      gatherMs: () => 0,
      run: (rows) => this.write([...rows.values()]),
    })
  }

  /** Whether the store ignores a write that is older than its row. */
  get comparesStamps(): boolean {
    return this.settings.store.generation !== undefined
  }

  /** Loads one row, in a query that it may share with others. */
  async loadOne(key: string): Promise<unknown> {
    return (await this.#meter.store('load', [key], () => this.#loads.add(key, undefined))).get(key)
  }

  /** Writes one row, in a query that it may share with others. @returns why the database refused it, if it did */
  async writeOne(row: StoreRow<unknown>): Promise<Error | undefined> {
    return (await this.#meter.store('write', [row.key], () => this.#writes.add(row.key, row))).get(row.key)
  }

  /** Writes a batch of write-behind. */
  flush(rows: readonly StoreRow<unknown>[], signal: AbortSignal | undefined): Promise<Refusals> {
    if (rows.length === 0) return this.write(rows)
    return this.#meter.store(
      'flush',
      rows.map(({ key }) => key),
      () => this.write(rows, signal),
    )
  }

  /** A refused batch is halved until the offending rows stand alone (R142). @param signal ends the write early */
  async write(rows: readonly StoreRow<unknown>[], signal?: AbortSignal): Promise<Refusals> {
    const { store } = this.settings
    try {
      if (rows.length > 0) await this.#call('write', async (own) => store.write?.(rows, own), signal)
      return new Map()
    } catch (error) {
      if (!isRefusal(error)) throw error
      if (rows.length === 1) return new Map(rows.map(({ key }) => [key, error]))
      const half = rows.length >> 1
      return new Map([
        ...(await this.write(rows.slice(0, half), signal)),
        ...(await this.write(rows.slice(half), signal)),
      ])
    }
  }

  /**
   * Returns the function that makes the stamps of this life of the region (R137). It must be called before any record of that
   * life is at hand: an earlier life that asks late gets a higher generation, but then has nothing left to write (R138).
   */
  async stampsOf({ clusterId, regionId }: Owner): Promise<(version: Version) => bigint> {
    const owner = `${clusterId}/${regionId}`
    if (this.#generation?.owner !== owner) {
      const asked = { owner, number: this.#askGeneration(owner) }
      this.#generation = asked
      asked.number.catch(() => {
        if (this.#generation === asked) this.#generation = undefined
      })
    }
    const high = BigInt(await this.#generation.number) << 80n
    return ({ partitionEpoch, sequence }) => high | (BigInt(partitionEpoch) << 48n) | BigInt(sequence)
  }

  async #askGeneration(owner: string): Promise<number> {
    const { store } = this.settings
    if (store.generation === undefined || !keeps(this.#core.brokenRules, 'stamp-has-generation')) return 0
    const generation = await this.#call('generation', async (signal) => store.generation?.(owner, signal))
    if (generation !== undefined && Number.isInteger(generation) && generation > 0 && generation < 2 ** 48)
      return generation
    throw invalidArgument(
      `store.generation returned ${String(generation)}; it must return a number from 1 on`,
    )
  }

  async #load(keys: readonly string[]): Promise<ReadonlyMap<string, unknown>> {
    this.#breaker.admit()
    let rows: ReadonlyMap<unknown, unknown>
    try {
      rows = await this.#meter.countLoad(() =>
        this.#call('load', (signal) => this.settings.store.load(keys, signal)),
      )
      this.#breaker.succeeded()
    } catch (error) {
      this.#breaker.failed(error)
      throw error
    }
    const [first = ''] = rows instanceof Map ? rows.keys() : [0]
    if (typeof first === 'string') return rows as ReadonlyMap<string, unknown>
    throw invalidArgument(
      `store.load must return a Map by the keys that it gets, such as ${quoteKey(keys[0] ?? '')}`,
    )
  }

  /** @throws CacheError STORAGE_FAILED, or the store's own CacheError; StoreRefusal from `write` */
  async #call<T>(method: string, run: (signal: AbortSignal) => Promise<T>, outer?: AbortSignal): Promise<T> {
    const { storeTimeoutMs } = this.settings
    const abort = new AbortController()
    const { signal } = abort
    // Node.js never collects a signal of AbortSignal.any that has a listener, and a store may leave one behind.
    const forward = (): void => abort.abort(outer?.reason)
    outer?.addEventListener('abort', forward)
    const timer = this.#core.scheduler.after(storeTimeoutMs, () =>
      abort.abort(new Error(`no answer within ${storeTimeoutMs} ms (storeTimeout)`)),
    )
    try {
      outer?.throwIfAborted()
      return await new Promise((resolve, reject) => {
        signal.addEventListener('abort', () => reject(signal.reason), { once: true })
        Promise.resolve(run(signal)).then(resolve, reject)
      })
    } catch (cause) {
      if (cause instanceof CacheError || (method === 'write' && isRefusal(cause))) throw cause
      const reason = cause instanceof Error ? cause.message || cause.name : String(cause)
      throw new CacheError(
        'STORAGE_FAILED',
        `store.${method} of the region ${this.#regionName} failed: ${reason}`,
        { cause },
      )
    } finally {
      timer.cancel()
      outer?.removeEventListener('abort', forward)
    }
  }
}

/** By name, since the store may have its own copy of this package. */
function isRefusal(error: unknown): error is Error {
  return (error as Partial<Error> | null | undefined)?.name === 'StoreRefusal'
}
