/**
 * Makes all calls to one DataStore, with a time limit and with failures converted to CacheErrors. It also creates the
 * stamps by which the database orders writes, and isolates the rows of a batch that the database rejects.
 *
 * A rejection is either a refusal, in which the database objects to a row's data, or a rollback, which has another
 * cause such as a lock.
 */

import { CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import type { ClientCore } from '../client-core.ts'
import { Breaker } from '../loading/breaker.ts'
import type { RegionMeter } from '../observing/region-meter.ts'
import { SharedQuery } from './shared-query.ts'
import type { RegionIncarnation } from './store-mutations.ts'
import type { StoreSettings } from './store-options.ts'
import { TableLink } from './table-link.ts'
import { StoreRollback, TableLocked, type TableRow, type TableSource } from './table-store.ts'

type Rows = readonly TableRow<unknown>[]

/** Maps the key of each row that was not stored to its StoreRefusal or StoreRollback. */
export type Rejections = ReadonlyMap<string, Error>

export interface StoreWriteResult {
  readonly rejections: Rejections
  /** The rows as read back from a table after the write. It is empty for other stores, or if that read failed. */
  readonly rowsReadBack: ReadonlyMap<string, unknown>
}

interface LoadResult {
  readonly rows: ReadonlyMap<string, unknown>
  /** Maps the key of each row that could not be converted to a value to its error. */
  readonly unreadable: ReadonlyMap<string, CacheError>
}

/** Decides whether to halve a rejected batch to find the bad row. `rejectionCount` is the total so far. */
export type ShouldSplit = (error: Error, rows: Rows, rejectionCount: number) => boolean

/** Splits only refused batches. After a rollback, each half could wait for a lock, so the rows are retried singly. */
const splitUnlessRolledBack: ShouldSplit = (error) => !(error instanceof StoreRollback)
const LOCKED_BACKOFF: Backoff = { firstMs: 20, maxMs: 250 }
/** The pause before a rolled-back write-through is retried. It has no jitter, so that a batch stays together. */
const WRITE_RETRY_DELAY_MS = 200
/** The fraction of `storeTimeout` during which a rolled-back write is retried. */
const RETRY_TIME_FRACTION = 0.6
/**
 * A write-through to a locked table gives up sooner, because a table lock blocks all writers and seldom ends quickly.
 */
const TABLE_LOCK_RETRY_FRACTION = 0.2
/** How long a load waits for others to share its query. Concurrent misses arrive within about this time. */
const GATHER_MS = 2

export class StoreLink {
  readonly settings: StoreSettings
  /** Undefined unless the values are rows of a table. */
  readonly table: TableLink | undefined
  readonly #core: ClientCore
  readonly #regionName: string
  readonly #breaker: Breaker
  readonly #meter: RegionMeter
  readonly #loads: SharedQuery<undefined, LoadResult>
  readonly #writes: SharedQuery<TableRow<unknown>, StoreWriteResult>
  /** Batches the retries of rolled-back rows. Separate retries would occupy all connections of the store. */
  readonly #writeRetries: SharedQuery<TableRow<unknown>, StoreWriteResult>
  #generation: { readonly owner: string; readonly number: Promise<number> } | undefined

  constructor(core: ClientCore, regionName: string, settings: StoreSettings) {
    const { scheduler, pending } = core
    const { batchSize } = settings
    this.settings = settings
    this.#core = core
    this.#regionName = regionName
    const { table } = settings.store
    this.table = table && new TableLink(table, core.ports.clock, () => this.#readLayout(table))
    this.#breaker = new Breaker(core.ports.clock, core.settings.breaker)
    this.#meter = core.meter.of(regionName)
    this.#loads = new SharedQuery({
      scheduler,
      batchSize,
      gatherMs: () => (pending.count > 0 ? GATHER_MS : 0),
      run: (items) => this.#load([...items.keys()]),
    })
    const run = (rows: ReadonlyMap<string, TableRow<unknown>>): Promise<StoreWriteResult> =>
      this.#writeAndLoad([...rows.values()], undefined, splitUnlessRolledBack)
    this.#writes = new SharedQuery({ scheduler, batchSize, gatherMs: () => 0, run })
    this.#writeRetries = new SharedQuery({ scheduler, batchSize, gatherMs: () => 0, run })
  }

  /** Whether the store ignores a write that is older than its row. */
  get comparesStamps(): boolean {
    return this.settings.store.generation !== undefined
  }

  /** Loads one row, in a query that it may share with others. */
  async loadOne(key: string): Promise<unknown> {
    const { rows, unreadable } = await this.#meter.store('load', [key], () => this.#loads.add(key, undefined))
    if (unreadable.has(key)) throw unreadable.get(key)
    return rows.get(key)
  }

  /** Returns the reason why the key is invalid for this store, or undefined if none is known. */
  faultOfKey(key: string): string | undefined {
    return typeof key === 'string' ? this.settings.store.faultOfKey?.(key) : undefined
  }

  /** Returns the monotonic time until which a write that begins now is retried after a rollback. */
  retryDeadlineMs(timeoutFraction: number = RETRY_TIME_FRACTION): number {
    return this.#core.ports.clock.monotonicMs() + timeoutFraction * this.settings.storeTimeoutMs
  }

  /** Writes one row, in a query that it may share with others. */
  writeOne(row: TableRow<unknown>): Promise<StoreWriteResult> {
    const endMs = this.retryDeadlineMs()
    const tableEndMs = this.retryDeadlineMs(TABLE_LOCK_RETRY_FRACTION)
    return this.#meter.store('write', [row.key], async () => {
      for (let query = this.#writes; ; query = this.#writeRetries) {
        const result = await query.add(row.key, row)
        const error = result.rejections.get(row.key)
        // Another row of the batch may have caused the rollback, so this row is then tried alone.
        const isCauseUnknown = error instanceof StoreRollback && error.of === undefined
        const rowResult = isCauseUnknown
          ? await this.#writeAndLoad([row], undefined, splitUnlessRolledBack)
          : result
        const rowError = rowResult.rejections.get(row.key)
        const untilMs = rowError instanceof TableLocked ? tableEndMs : endMs
        if (!isTransient(rowError) || this.#core.ports.clock.monotonicMs() >= untilMs) return rowResult
        await sleep(this.#core.scheduler, WRITE_RETRY_DELAY_MS)
      }
    })
  }

  /** Writes a batch of write-behind. */
  flush(rows: Rows, signal: AbortSignal | undefined, shouldSplit: ShouldSplit): Promise<StoreWriteResult> {
    const run = (): Promise<StoreWriteResult> => this.#writeAndLoad(rows, signal, shouldSplit)
    return rows.length === 0 ? run() : this.#meter.store('flush', keysOf(rows), run)
  }

  /** Writes the rows that were rolled back again, until they are stored or refused, or the time is up. */
  async retryRolledBack(
    rows: Rows,
    firstResult: StoreWriteResult,
    endMs: number,
    signal: AbortSignal | undefined,
    shouldSplit: ShouldSplit,
  ): Promise<StoreWriteResult> {
    const { scheduler, random, ports } = this.#core
    for (let result = firstResult, retries = 0; ; retries++) {
      const rowsToRetry = rows.filter(({ key }) => isTransient(result.rejections.get(key)))
      if (rowsToRetry.length === 0 || ports.clock.monotonicMs() >= endMs) return result
      await sleep(scheduler, backoffMs(LOCKED_BACKOFF, retries, random))
      const next = await this.#writeAndLoad(rowsToRetry, signal, shouldSplit)
      const rejections = new Map(result.rejections)
      for (const { key } of rowsToRetry) rejections.delete(key)
      result = {
        rejections: new Map([...rejections, ...next.rejections]),
        rowsReadBack: new Map([...result.rowsReadBack, ...next.rowsReadBack]),
      }
    }
  }

  /** Reads the table's layout. This counts as a pending call, so that `close` waits for the calls that depend on it. */
  #readLayout(table: TableSource): Promise<void> {
    const { pending } = this.#core
    pending.hold()
    return this.#callStore('describe', (signal) => table.describe(signal)).finally(() => pending.release())
  }

  async #writeAndLoad(
    rows: Rows,
    signal: AbortSignal | undefined,
    shouldSplit: ShouldSplit,
  ): Promise<StoreWriteResult> {
    const rejections = await this.#core.ownWaits.runStore(() => this.#write(rows, signal, shouldSplit))
    const storedRows =
      this.table && rows.filter(({ key, value }) => value !== undefined && !rejections.has(key))
    if (storedRows === undefined || storedRows.length === 0) return { rejections, rowsReadBack: new Map() }
    // Read the rows back after the commit, to see the work of deferred triggers too. If this read fails, the callers
    // drop the cached copies.
    const loading = this.#callStore(
      'load',
      (callSignal) => this.settings.store.load(keysOf(storedRows), callSignal),
      signal,
    )
    return { rejections, rowsReadBack: await loading.catch(() => new Map()) }
  }

  /** A rejected batch is halved until the offending rows stand alone (R142). @param signal ends the write early */
  async #write(
    allRows: Rows,
    signal: AbortSignal | undefined,
    shouldSplit: ShouldSplit,
  ): Promise<Rejections> {
    const { store, storeTimeoutMs } = this.settings
    const rejections = new Map<string, Error>()
    let rejectionCount = 0
    const attempt = async (rows: Rows): Promise<void> => {
      try {
        if (rows.length > 0)
          await this.#callStore(
            'write',
            async (callSignal) => store.write?.(rows, callSignal, storeTimeoutMs),
            signal,
          )
      } catch (error) {
        if (!(error instanceof StoreRollback || isRefusal(error))) throw error
        const culprits = error instanceof StoreRollback ? error.of : undefined
        if (culprits === undefined && rows.length > 1 && shouldSplit(error, rows, ++rejectionCount)) {
          await attempt(rows.slice(0, rows.length >> 1))
          return attempt(rows.slice(rows.length >> 1))
        }
        for (const key of typeof culprits === 'object' ? culprits : keysOf(rows)) rejections.set(key, error)
        return attempt(rows.filter(({ key }) => !rejections.has(key)))
      }
    }
    await attempt(allRows)
    return rejections
  }

  /**
   * Returns the function that turns versions into stamps for this incarnation of the region. The store's generation
   * forms the high bits, because versions restart when a region is recreated (R137).
   *
   * Call it before reading or creating any pending record. A client of a dropped region may ask late, and so get a
   * higher generation than the recreated region has. In this order, that client then finds no records with which to
   * overwrite newer rows (R138).
   */
  async stampFunctionFor({ clusterId, regionId }: RegionIncarnation): Promise<(version: Version) => bigint> {
    const owner = `${clusterId}/${regionId}`
    if (this.#generation?.owner !== owner) {
      const request = { owner, number: this.#fetchGeneration(owner) }
      this.#generation = request
      request.number.catch(() => {
        if (this.#generation === request) this.#generation = undefined
      })
    }
    const generationBits = BigInt(await this.#generation.number) << 80n
    return ({ partitionEpoch, sequence }) =>
      generationBits | (BigInt(partitionEpoch) << 48n) | BigInt(sequence)
  }

  async #fetchGeneration(owner: string): Promise<number> {
    const { store } = this.settings
    if (store.generation === undefined || !isRuleEnabled(this.#core.brokenRules, 'stamp-has-generation'))
      return 0
    const generation = await this.#callStore('generation', async (signal) =>
      store.generation?.(owner, signal),
    )
    if (generation !== undefined && Number.isInteger(generation) && generation > 0 && generation < 2 ** 48)
      return generation
    throw invalidArgument(
      `store.generation returned ${String(generation)}; it must return a number from 1 on`,
    )
  }

  /** A row that can't be read fails only its own key. The others are asked for again, in halves. */
  async #load(allKeys: readonly string[]): Promise<LoadResult> {
    const unreadable = new Map<string, CacheError>()
    const load = async (keys: readonly string[]): Promise<ReadonlyMap<string, unknown>> => {
      try {
        return keys.length === 0 ? new Map() : await this.#query(keys)
      } catch (error) {
        if (!isUnreadableRowError(error) || !keys.includes(error.key)) throw error
        unreadable.set(error.key, error)
        const otherKeys = keys.filter((key) => key !== error.key)
        const half = otherKeys.length >> 1
        return new Map([...(await load(otherKeys.slice(0, half))), ...(await load(otherKeys.slice(half)))])
      }
    }
    return { rows: await load(allKeys), unreadable }
  }

  async #query(keys: readonly string[]): Promise<ReadonlyMap<string, unknown>> {
    this.#breaker.admit()
    let rows: ReadonlyMap<unknown, unknown>
    try {
      rows = await this.#meter.countLoad(() =>
        this.#callStore('load', (signal) => this.settings.store.load(keys, signal)),
      )
      this.#breaker.recordSuccess()
    } catch (error) {
      if (isUnreadableRowError(error)) this.#breaker.recordSuccess()
      else this.#breaker.recordFailure(error)
      throw error
    }
    const [firstKey = ''] = rows instanceof Map ? rows.keys() : [0]
    if (typeof firstKey === 'string') return rows as ReadonlyMap<string, unknown>
    throw invalidArgument(
      `store.load must return a Map by the keys that it gets, such as ${quoteKey(keys[0] ?? '')}`,
    )
  }

  /** @throws CacheError STORAGE_FAILED, or the store's own CacheError; StoreRefusal from `write` */
  async #callStore<T>(
    method: string,
    run: (signal: AbortSignal) => Promise<T>,
    callerSignal?: AbortSignal,
  ): Promise<T> {
    const { storeTimeoutMs } = this.settings
    const controller = new AbortController()
    const { signal } = controller
    // The abort is forwarded by hand. AbortSignal.any would leak memory if a store left a listener on the signal.
    const forwardAbort = (): void => controller.abort(callerSignal?.reason)
    callerSignal?.addEventListener('abort', forwardAbort)
    // A write goes on after the client has closed, because aborting it would only make its outcome unknown.
    const stopListening = this.#core.applicationWaits.whenClosed(() => {
      if (method !== 'write') controller.abort(new CacheError('CLOSED', 'the client was closed'))
    })
    const timer = this.#core.applicationWaits.after(storeTimeoutMs, () =>
      controller.abort(new Error(`no answer within ${storeTimeoutMs} ms (storeTimeout)`)),
    )
    try {
      callerSignal?.throwIfAborted()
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
      stopListening()
      timer.cancel()
      callerSignal?.removeEventListener('abort', forwardAbort)
    }
  }
}

function keysOf(rows: Rows): string[] {
  return rows.map(({ key }) => key)
}

function isUnreadableRowError(error: unknown): error is CacheError & { readonly key: string } {
  return error instanceof CacheError && error.code === 'SERIALIZATION' && error.key !== undefined
}

/** Whether the write was rolled back for a reason that may end by itself. */
function isTransient(error: Error | undefined): boolean {
  return error instanceof StoreRollback && error.retryable
}

/** Compares the name instead of using `instanceof`, because the store may come from an earlier release. */
function isRefusal(error: unknown): error is Error {
  return (error as Partial<Error> | null | undefined)?.name === 'StoreRefusal'
}
