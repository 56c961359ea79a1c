/**
 * The reads of a region that is backed by a database (its store). Each read works like `getOrSet` with the store as the
 * loader. With write-behind, the cache may hold an unflushed write of only some columns. A read then takes the other
 * columns from the table, or fails. It never returns a part of a row.
 */

import { toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { WriteMode } from '../../topology/region-settings.ts'
import { ReadCode } from '../../wire/operations.ts'
import { encodeTags } from '../calls/mutation.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { untilAborted } from '../calls/signals.ts'
import { checkKey } from '../calls/target.ts'
import {
  ADJUST_LOAD,
  type AdjustedRead,
  type Loader,
  type LoadSettings,
  loadSettings,
} from '../loading/load-options.ts'
import { type LoadGuard, loadFromStore } from '../loading/loading-calls.ts'
import type { Entry } from '../operations/entry.ts'
import { keysOf } from '../operations/many-keys.ts'
import { readChecked, readRawEntry } from '../operations/reads.ts'
import type { CallOptions, ReadOptions } from '../options/client-options.ts'
import { inPortions } from './in-portions.ts'
import type { RecordWithValue } from './pending-records.ts'
import { parseNote } from './record-note.ts'
import type { RegionStore } from './region-stores.ts'
import { isRow, membersOf, onlySelectedColumns } from './row-format.ts'
import { decodeRow, toCacheableRow } from './row-values.ts'
import type { StoreSettings } from './store-options.ts'
import { waitForEarlier } from './write-queue.ts'

export interface StoredReadsParts {
  readonly calls: RegionCalls
  /** Calls that count a cached row as a hit only if it has all columns. Regions with `write` read through them. */
  readonly wholeRowCalls: RegionCalls
  readonly store: RegionStore
  readonly settings: StoreSettings
}

/** The version of a value that was loaded but is not cached. No write condition matches it. */
const NO_VERSION: Version = { partitionEpoch: 0, sequence: 0 }
/** The most loads for one read. A further load helps only if a write was made and flushed during the previous one. */
const LOADS_MAX = 3

export class StoredReads {
  readonly #parts: StoredReadsParts
  /** The cached settings for reads without options, and the write mode for which they were computed. */
  #defaults: { readonly mode: WriteMode | undefined; readonly settings: LoadSettings }
  readonly #loader: Loader<unknown>

  /** @throws CacheError INVALID_ARGUMENT naming an option of loads */
  constructor(parts: StoredReadsParts) {
    this.#parts = parts
    this.#defaults = { mode: undefined, settings: this.#loadSettings(undefined, undefined) }
    this.#loader = async ({ key }) => toCacheableRow(parts.calls, await parts.store.link.loadOne(key))
  }

  /** The calls that read cached rows in the region's current write mode. */
  get calls(): RegionCalls {
    return this.#callsFor(this.#writeMode())
  }

  /** Whether a cached value may be a partial write that the format cannot recognize, because the columns are unknown. */
  get lacksLayout(): boolean {
    const { table } = this.#parts.store.link
    return table !== undefined && table.layout === undefined && this.#writeMode() === 'behind'
  }

  /** How `getOrSet` reads whole rows, or undefined if the cache holds no partial writes of this region. */
  get loadGuard(): LoadGuard | undefined {
    if (this.#parts.store.link.table === undefined || this.#writeMode() !== 'behind') return undefined
    return {
      calls: this.#parts.wholeRowCalls,
      run: (key, { signal }, load) => this.#loadWholeRow(key, signal && { signal }, load),
    }
  }

  get(key: string, callerOptions: ReadOptions | undefined): Promise<unknown> {
    return this.#parts.calls.enter('get', key, callerOptions, (options) =>
      this.#readInOrder(key, options, this.value),
    )
  }

  has(key: string, callerOptions: ReadOptions | undefined): Promise<boolean> {
    return this.#parts.calls.enter('has', key, callerOptions, (options) =>
      this.#readInOrder(key, options, this.value).then((value) => value !== undefined),
    )
  }

  getEntry(key: string, callerOptions: ReadOptions | undefined): Promise<Entry<unknown> | undefined> {
    return this.#parts.calls.enterSteps('getEntry', key, callerOptions, (options) =>
      this.#readInOrder(key, options, this.entry),
    )
  }

  mget(keys: Iterable<string>, callerOptions: ReadOptions | undefined): Promise<unknown[]> {
    return this.#parts.calls.enterSteps('mget', undefined, callerOptions, async (options) => {
      const values: unknown[] = []
      await inPortions(keysOf(keys, 'mget'), async (portion) => {
        values.push(
          ...(await Promise.all(portion.map(async (key) => this.#readInOrder(key, options, this.value)))),
        )
      })
      return values
    })
  }

  /** Performs a `get` as a step of another call. @param key the key in the table's canonical spelling */
  value(key: string, options: ReadOptions | undefined): Promise<unknown> {
    const { read, allowStale, tags, maxStaleness } = options ?? {}
    if ((read ?? allowStale ?? tags ?? maxStaleness) === undefined) return this.#load(key, options, false)
    // These options apply only to the cached copy, so read that first and load after a miss.
    const readCopy = (): Promise<unknown> => readChecked(this.calls, 'get', key, options)
    return (this.lacksLayout ? this.#readWithoutLayout(key, options, readCopy) : readCopy()).then((value) =>
      value === undefined ? this.#load(key, options, true) : value,
    )
  }

  /** Performs a `getEntry` as a step of another call. @param key the key in the table's canonical spelling */
  async entry(key: string, options: ReadOptions | undefined): Promise<Entry<unknown> | undefined> {
    const { calls, store } = this.#parts
    const value = await this.value(key, options)
    if (value === undefined) return undefined
    const mode = this.#writeMode()
    // This read adds the metadata. Its errors are ignored, because the store may answer while the cluster is down.
    const entryRead = readChecked(this.#callsFor(mode), 'getEntry', key, options) as Promise<
      Entry<unknown> | undefined
    >
    const entry = await entryRead.catch(() => undefined)
    if (entry?.value !== undefined && !this.lacksLayout) return entry
    if (mode === 'behind' && store.link.table !== undefined) {
      // The value is read after its version, so the version is never the newer of the two. A write that is conditional
      // on that version may fail needlessly, but never succeeds wrongly.
      const partialEntry = await readRawEntry(store.calls, key, ReadCode.primary, options).catch(
        () => undefined,
      )
      const wholeRow = partialEntry && (await this.value(key, options))
      if (partialEntry !== undefined)
        return wholeRow === undefined ? undefined : { ...partialEntry, value: wholeRow }
    }
    const createdAt = calls.core.wallMs()
    const times = { createdAt, expiresAt: createdAt, ttlRemaining: 0 }
    return { value, version: NO_VERSION, valueVersion: NO_VERSION, ...times, tags: [], stale: false }
  }

  /** A read waits for the layout of a table, and for the writes of its key that this client has begun. */
  #readInOrder<T>(
    callerKey: string,
    options: ReadOptions | undefined,
    read: (key: string, options: ReadOptions | undefined) => Promise<T>,
  ): Promise<T> {
    const { calls, store } = this.#parts
    const { order } = calls.core
    const { table } = store.link
    if (typeof callerKey !== 'string') checkKey(calls.region, callerKey)
    const layoutRead = table?.pendingFirstRead()
    if (layoutRead !== undefined) {
      const callNumber = order.callNumber()
      const value = layoutRead.then(() =>
        order.asOf(callNumber, () => this.#readInOrder(callerKey, options, read)),
      )
      return options?.signal === undefined ? value : untilAborted(value, options.signal, calls.core.signals)
    }
    const key = table?.canonicalKey(callerKey) ?? callerKey
    if (order.writeReservationCount > 0) order.sendReserved(calls.region, key, false)
    if (store.queue.whenKeyDrained(key) === undefined || calls.core.ownWaits.isWithinStore)
      return read.call(this, key, options)
    return this.#readAfterWrites(key, options, () => read.call(this, key, options))
  }

  async #readAfterWrites<T>(
    key: string,
    options: ReadOptions | undefined,
    read: () => Promise<T>,
  ): Promise<T> {
    const { store } = this.#parts
    const { earlier, leave } = store.queue.join(key)
    try {
      if (earlier !== undefined) await waitForEarlier(store, key, earlier, options)
      // The read is not awaited, so that a slow load does not block the key's queue.
      return read()
    } finally {
      leave()
    }
  }

  #writeMode(): WriteMode | undefined {
    const { core, region } = this.#parts.calls
    if (core.router.hasTopology) return region.record(core.router.topology).write
    // Until the topology is known, assume write-behind if the store can write: the database may be outdated.
    return this.#parts.settings.store.write && 'behind'
  }

  #callsFor(mode: WriteMode | undefined): RegionCalls {
    return mode === undefined ? this.#parts.calls : this.#parts.wholeRowCalls
  }

  #load(key: string, options: ReadOptions | undefined, hasMissed: boolean): Promise<unknown> {
    const mode = this.#writeMode()
    if (this.#defaults.mode !== mode) this.#defaults = { mode, settings: this.#loadSettings(mode, undefined) }
    const settings =
      options === undefined ? this.#defaults.settings : this.#loadSettings(mode, options, hasMissed)
    const priorMiss = hasMissed ? { tags: encodeTags(options?.tags ?? []) } : undefined
    const load = (): Promise<unknown> =>
      loadFromStore(this.#callsFor(mode), key, this.#loader, settings, mode === 'behind', priorMiss)
    const { table } = this.#parts.store.link
    return mode === 'behind' && table !== undefined ? this.#loadWholeRow(key, options, load) : load()
  }

  #loadWholeRow(
    key: string,
    options: CallOptions | undefined,
    load: () => Promise<unknown>,
  ): Promise<unknown> {
    const value = this.lacksLayout ? this.#readWithoutLayout(key, options, load) : load()
    return value.catch((error: unknown) => this.#recoverFromMismatch(error, key, options, load))
  }

  /**
   * Runs `read` while the table's columns are unknown. A cached value is a whole row unless its key has a pending write,
   * which may begin or be flushed during the read.
   */
  async #readWithoutLayout(
    key: string,
    options: CallOptions | undefined,
    read: () => Promise<unknown>,
  ): Promise<unknown> {
    const { records } = this.#parts.store
    const [earlierRecord, value] = await Promise.all([records.read(key, options), read()])
    const record = (await records.read(key, options)) ?? earlierRecord
    return record === undefined ? value : this.#mergeWithTableRow(record)
  }

  /**
   * Recovers from a cached value that is not a whole row. A load cannot replace a pending write, so that write is
   * merged with the table's row instead.
   */
  async #recoverFromMismatch(
    firstError: unknown,
    key: string,
    options: CallOptions | undefined,
    load: () => Promise<unknown>,
  ): Promise<unknown> {
    for (let error = firstError, loads = 1; ; loads++) {
      if (toCacheError(error).code !== 'SERIALIZATION') throw error
      const record = await this.#parts.store.records.read(key, options)
      if (record !== undefined) return this.#mergeWithTableRow(record)
      // Either the write was flushed meanwhile, or the table's own row does not match the format.
      if (loads === LOADS_MAX) throw error
      try {
        return await load()
      } catch (loadError) {
        error = loadError
      }
    }
  }

  /** Returns the row as it will be after the flush, apart from column defaults and the work of triggers. */
  async #mergeWithTableRow({ key, value, note, isDeletion }: RecordWithValue): Promise<unknown> {
    if (isDeletion) return undefined
    const { calls, store } = this.#parts
    const pendingRow = await decodeRow(store.calls, key, value)
    if (!isRow(pendingRow)) return calls.region.format?.check(pendingRow)
    const row = parseNote(note).deletion === undefined ? await store.link.loadOne(key) : undefined
    const wholeRow = { ...(isRow(row) && row), ...Object.fromEntries(membersOf(pendingRow)) }
    const layout = store.link.table?.layout
    return calls.region.format?.check(layout === undefined ? wholeRow : onlySelectedColumns(wholeRow, layout))
  }

  #loadSettings(mode: WriteMode | undefined, options: ReadOptions | undefined, fresh = false): LoadSettings {
    const timeoutMs = this.#parts.calls.core.timeoutMs(options)
    // With write-behind the database may be outdated, so a read waits its full timeout for the cluster.
    const callOverrides = {
      ...(mode === 'behind' && { cacheTimeout: timeoutMs }),
      ...(options?.signal && { signal: options.signal }),
    }
    const load = { ...this.#parts.settings.load, ...callOverrides, fresh }
    return loadSettings((options as AdjustedRead | undefined)?.[ADJUST_LOAD]?.(load) ?? load, timeoutMs)
  }
}
