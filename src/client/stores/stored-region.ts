/**
 * The writes of a region that is backed by a database (its store). Each write is first saved in the cluster as a
 * pending record. It then reaches the database at once (write-through.ts) or later (flusher.ts).
 */

import { CacheError, invalidArgument, quoteKey, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { WriteMode } from '../../topology/region-settings.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import type { WriteOutcome } from '../calls/mutation.ts'
import { reserveBytes } from '../calls/pending.ts'
import { RegionCalls } from '../calls/region-calls.ts'
import { checkKey, type RegionHandle } from '../calls/target.ts'
import { sendWrite } from '../calls/write-call.ts'
import type { ClientCore } from '../client-core.ts'
import { RawValue } from '../codecs/raw-value.ts'
import { DeleteMutation } from '../operations/delete.ts'
import {
  checkEntry,
  type EntryTuple,
  keyOfEntry,
  listOfEntries,
  versionOf,
} from '../operations/many-entries.ts'
import { checkKeyList } from '../operations/many-keys.ts'
import { MsetResults } from '../operations/mset-results.ts'
import type { CallOptions, DeleteOptions, SetOptions, WriteOptions } from '../options/client-options.ts'
import type { RegionOptions } from '../options/region-options.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { repeatIfFailed } from '../removals/failed-removals.ts'
import type { Flusher } from './flusher.ts'
import { type RegionStore, regionStores } from './region-stores.ts'
import { isRow, membersOf, RowFormat } from './row-format.ts'
import { decodeRow, encodeRow, setRawValue, toCacheableRow } from './row-values.ts'
import { type Amendment, StoreMutation } from './store-mutations.ts'
import type { StoreSettings } from './store-options.ts'
import { StoredReads } from './stored-reads.ts'
import { writeToTable } from './table-write.ts'
import { writeList } from './write-list.ts'
import { waitForEarlier } from './write-queue.ts'
import { writeThrough } from './write-through.ts'

type Entries = Readonly<Record<string, unknown>> | Iterable<readonly [string, unknown, SetOptions?]>

/** A set or a delete, with its value encoded. */
interface Write {
  readonly method: 'set' | 'mset' | 'delete' | 'mdelete' | 'evict'
  readonly key: string
  readonly mutation: StoreMutation
  /** The columns that the write sets. It is empty unless the value is a row of a table. */
  readonly members: readonly string[]
  readonly options: SetOptions | undefined
  /** The mutation that a delete sends if it removes only the cached copy and leaves the database alone. */
  readonly cacheDeletion?: DeleteMutation
}

/** How a write reaches the store. It is undefined if the write only removes the cached copy. */
type Route = { readonly mode: WriteMode; readonly flusher: Flusher } | undefined

const NO_MEMBERS: readonly string[] = []
/** The estimated memory of a waiting write, without its value. */
const WRITE_OVERHEAD_BYTES = 2048

export class StoredRegion {
  readonly reads: StoredReads
  readonly #calls: RegionCalls
  readonly #wholeRowCalls: RegionCalls
  readonly #store: RegionStore
  /** The defaults of writes; undefined if there are none. */
  readonly #writeDefaults: SetOptions | undefined

  /** @throws CacheError INVALID_ARGUMENT naming an option */
  constructor(core: ClientCore, region: RegionHandle, options: RegionOptions, settings: StoreSettings) {
    const { table } = settings.store
    const callsFor = (readMode: 'any' | 'whole'): RegionCalls =>
      new RegionCalls(
        core,
        table === undefined
          ? region
          : region.forRegion(region.name, new RowFormat(core, options, table, readMode)),
      )
    this.#calls = callsFor('any')
    this.#wholeRowCalls = callsFor('whole')
    this.#store = core.features.get(regionStores).open(region, options, settings)
    this.reads = new StoredReads({
      calls: this.#calls,
      wholeRowCalls: this.#wholeRowCalls,
      store: this.#store,
      settings,
    })
    const { ttl, grace } = settings.load
    if (ttl !== undefined || grace !== undefined)
      this.#writeDefaults = { ...(ttl !== undefined && { ttl }), ...(grace !== undefined && { grace }) }
  }

  /** The handle for calls that concern only the cached copies and not the store. */
  get handle(): RegionHandle {
    return this.#calls.region
  }

  /** Returns the canonical spelling of a key, under which its row is cached. */
  readonly canonicalKey = <K>(key: K): K | string =>
    typeof key === 'string' ? (this.#store.link.table?.canonicalKey(key) ?? key) : key

  set(key: string, value: unknown, callerOptions: SetOptions | undefined): Promise<WriteOutcome> {
    return this.#calls.enter('set', key, callerOptions, (options) => this.#set('set', key, value, options))
  }

  delete(key: string, callerOptions: DeleteOptions | undefined): Promise<boolean> {
    return this.#calls.enterSteps('delete', key, callerOptions, (options) =>
      this.#delete('delete', key, options),
    )
  }

  evict(key: string, callerOptions: WriteOptions | undefined): Promise<boolean> {
    return this.#calls.enterSteps('evict', key, callerOptions, (options) =>
      this.#delete('evict', key, options),
    )
  }

  mset(entries: Entries, callerOptions: SetOptions | undefined): Promise<Map<string, Version>> {
    return this.#calls.enterSteps('mset', undefined, callerOptions, async (options) => {
      // A table merges the writes of a row, so a later write of a key does not make up for a failed one.
      const results = new MsetResults({ keepsFailures: this.#store.link.table !== undefined })
      const runningWrites = new Map<string, Promise<void>>()
      const setEntry = (entry: EntryTuple): Promise<void> => {
        const [key] = entry
        // The results of a key are recorded in the order of its entries, so that its last write counts.
        const write = Promise.all([this.#setEntry(entry, options), runningWrites.get(key)]).then(
          ([result]) => {
            results.record(key, result)
            if (runningWrites.get(key) === write) runningWrites.delete(key)
          },
        )
        runningWrites.set(key, write)
        return write
      }
      await writeList(this.#calls, listOfEntries(entries), {
        isWrite: true,
        check: checkEntry,
        keyOf: (pair) => this.canonicalKey(keyOfEntry(pair)),
        sendEarly: setEntry,
        undroppableTags: (pair) => pair?.[2]?.tags ?? options?.tags ?? [],
      }).catch((error: unknown) => {
        throw results.interruptedBy(error)
      })
      return results.versions()
    })
  }

  mdelete(
    keys: Iterable<string> | AsyncIterable<string>,
    callerOptions: WriteOptions | undefined,
  ): Promise<number> {
    return this.#calls.enterSteps('mdelete', undefined, callerOptions, async (options) => {
      let deletedCount = 0
      let failure: CacheError | undefined
      const deleteKey = async (key: string): Promise<void> => {
        try {
          if (await this.#delete('mdelete', key, options)) deletedCount++
        } catch (error) {
          // Prefer an error with an unknown outcome, because the caller must learn that a delete may have happened.
          if (failure === undefined || toCacheError(error).outcome === 'unknown')
            failure = toCacheError(error)
        }
      }
      const check = (key: string): void => checkKey(this.handle, this.canonicalKey(key))
      const handling = { isWrite: true, check, keyOf: this.canonicalKey, sendEarly: deleteKey }
      await writeList(this.#calls, checkKeyList(keys, 'mdelete'), handling, () => {
        if (failure !== undefined) throw failure
      }).catch((error: unknown) => {
        throw errorOfCall(toCacheError(error), { operation: 'mdelete', done: deletedCount })
      })
      return deletedCount
    })
  }

  async flush(): Promise<void> {
    await this.#store.flusher?.flush()
  }

  async #setEntry(
    [key, value, entryOptions]: EntryTuple,
    options: SetOptions | undefined,
  ): Promise<Version | CacheError> {
    try {
      const checkedOptions = this.#calls.core.options.check('an entry of mset', entryOptions)
      return versionOf(await this.#set('mset', key, value, { ...options, ...checkedOptions }))
    } catch (error) {
      return toCacheError(error)
    }
  }

  #set(
    method: 'set' | 'mset',
    key: string,
    value: unknown,
    callerOptions: SetOptions | undefined,
  ): Promise<WriteOutcome> {
    const { table } = this.#store.link
    if (value === undefined) throw invalidArgument('a row cannot hold undefined: use delete, or store null')
    if (table !== undefined && !isRow(value))
      throw invalidArgument('the value of a row must be an object with columns as its members')
    const options =
      this.#writeDefaults === undefined ? callerOptions : { ...this.#writeDefaults, ...callerOptions }
    if (table?.pendingFirstRead() === undefined)
      return this.#setValue(this.#calls, method, key, value, options)
    // Copy the value, because the caller may change it while the write waits for the table's layout.
    const encoded = encodeRow(this.#calls, key, value, options?.encryption)
    const copy = decodeRow(this.#store.calls, key, encoded)
    const run = (): Promise<WriteOutcome> => this.#setValue(this.#store.calls, method, key, copy, options)
    const { canonicalKey, handle: region } = this
    const entry = {
      region,
      tags: [options?.tags ?? []].flat(),
      // This is a getter because the spelling depends on the layout, which is known by the time an invalidation asks.
      get key(): string {
        return canonicalKey(key)
      },
    }
    return this.#withErrorContext(method, key, this.#afterLayout(run, encoded.bytes.length, entry) ?? run())
  }

  /** @param encodingCalls the calls whose format encodes the value */
  #setValue(
    encodingCalls: RegionCalls,
    method: 'set' | 'mset',
    callerKey: string,
    value: unknown,
    options: SetOptions | undefined,
  ): Promise<WriteOutcome> {
    const { core, defaults } = this.#calls
    const { table } = this.#store.link
    const key = this.canonicalKey(callerKey)
    const mutation = new StoreMutation(false, options, defaults)
    core.values.encodeFor(
      encodingCalls.region,
      key,
      toCacheableRow(encodingCalls, value),
      options?.encryption,
    )
    mutation.setValue(core.values, core.valueBytesMax, core.copies)
    const members = table !== undefined && isRow(value) ? membersOf(value).map(([name]) => name) : NO_MEMBERS
    return this.#write({ method, key, mutation, members, options })
  }

  /**
   * The cache cannot tell whether the database had the row, so deleting a row gives false only if a condition fails.
   */
  #delete(
    method: 'delete' | 'mdelete' | 'evict',
    callerKey: string,
    options: DeleteOptions | undefined,
  ): Promise<boolean> {
    const run = async (): Promise<boolean> => {
      const { defaults } = this.#calls
      const cacheDeletion = new DeleteMutation(options, defaults)
      cacheDeletion.setCondition(options?.when)
      cacheDeletion.setMode(options?.mode)
      if (options?.when === undefined) repeatIfFailed(this.#calls, cacheDeletion, options)
      const key = this.canonicalKey(callerKey)
      const mutation = new StoreMutation(true, options, defaults)
      const outcome = await this.#write({
        method,
        key,
        mutation,
        members: NO_MEMBERS,
        options,
        cacheDeletion,
      })
      return outcome !== false && !(typeof outcome === 'object' && 'ok' in outcome && !outcome.ok)
    }
    return this.#afterLayout(run, 0) ?? run()
  }

  /**
   * Calls `run` once the table's layout has been read. Returns undefined, without calling it, if no wait is needed.
   * @param entry what the write stores, so that invalidations can find it
   */
  #afterLayout<T>(run: () => Promise<T>, bytes: number, entry?: StoredEntry): Promise<T> | undefined {
    const layoutRead = this.#store.link.table?.pendingFirstRead()
    if (layoutRead === undefined) return undefined
    const { order } = this.#calls.core
    const callNumber = order.callNumber()
    return this.#trackWaitingWrite(bytes, entry, () => layoutRead.then(() => order.asOf(callNumber, run)))
  }

  /**
   * Registers a write that cannot be sent yet, so that it counts towards the client's limits and invalidations find it.
   * @throws CacheError OVERLOADED
   */
  #trackWaitingWrite<T>(bytes: number, entry: StoredEntry | undefined, run: () => Promise<T>): Promise<T> {
    const { core, region } = this.#calls
    reserveBytes(core.pending, bytes + WRITE_OVERHEAD_BYTES)
    const write = core.order.enterStepwiseWrite(region, entry)
    core.pending.hold()
    const end = (outcome: unknown): void => {
      core.pending.bytes -= bytes + WRITE_OVERHEAD_BYTES
      write.end(outcome)
      core.pending.release()
    }
    const result = run()
    result.then(end, end)
    return result
  }

  #write(write: Write): Promise<WriteOutcome> {
    const { core, region } = this.#calls
    const { method, key, mutation } = write
    core.order.sendReserved(region, key, true)
    const routing = core.router.hasTopology ? { route: this.#routeOf(write) } : undefined
    if (
      routing !== undefined &&
      this.#isSingleRequest(routing.route) &&
      this.#store.queue.whenKeyDrained(key) === undefined
    )
      return this.#sendSingleRequest(write, routing.route)
    try {
      const [entry] = mutation.entriesOf(region, key)
      return this.#trackWaitingWrite(mutation.valueBytes, entry, () => this.#writeInOrder(write, routing))
    } catch (error) {
      mutation.copy?.release()
      return rejectWithCallers(this.#calls.failure(error, method, key))
    }
  }

  /** @throws CacheError if the write cannot be made */
  #routeOf({ method, key, cacheDeletion }: Write): Route {
    const { core, region } = this.#calls
    const { flusher } = this.#store
    const mode = region.record(core.router.topology).write
    if (cacheDeletion !== undefined && (method === 'evict' || cacheDeletion.isStale)) return undefined
    if (core.status.state === 'closed') throw new CacheError('CLOSED', 'the client is closed')
    if (mode === undefined || flusher === undefined)
      throw notWritableError(region.name, mode, cacheDeletion !== undefined)
    // Refuse a key that would be hashed, because a flush could not recover the key from its hash.
    if (region.hashesLongKeys) checkKey(this.#store.calls.region, key)
    return { mode, flusher }
  }

  #isSingleRequest(route: Route): boolean {
    return route === undefined || (route.mode === 'behind' && this.#store.link.table === undefined)
  }

  #sendSingleRequest(write: Write, route: Route): Promise<WriteOutcome> {
    const { method, key, mutation, options, cacheDeletion } = write
    if (route === undefined) return sendWrite(this.#calls, method, key, cacheDeletion ?? mutation, options)
    this.#requireValidKey(key)
    route.flusher.onWrite(false)
    mutation.onStored = route.flusher.onWrite
    return sendWrite(this.#calls, method, key, mutation, options)
  }

  /**
   * Writes after this client's earlier calls on the key.
   * @param routing the route, or undefined if the topology has not arrived yet
   */
  async #writeInOrder(write: Write, routing: { readonly route: Route } | undefined): Promise<WriteOutcome> {
    const { core } = this.#calls
    const { link, queue } = this.#store
    const { method, key, mutation, options } = write
    // Copy the value, because the mutation's own copy is freed after one send and the write may need several.
    let value = mutation.value && new RawValue(mutation.codec, Buffer.from(mutation.value))
    mutation.copy?.release()
    mutation.value = mutation.copy = undefined
    const begunMs = core.clock.nowMs()
    const { earlier, leave } = queue.join(key)
    try {
      if (routing === undefined) await this.#calls.locate(method, options)
      const route = routing === undefined ? this.#routeOf(write) : routing.route
      if (route !== undefined) {
        // A migration may have changed the key column's type, so read the layout again before refusing the key.
        if (link.faultOfKey(key) !== undefined) await link.table?.refresh()
        this.#requireValidKey(key)
      }
      if (earlier !== undefined && !(route === undefined && core.ownWaits.isWithinStore))
        await waitForEarlier(this.#store, key, earlier, options)
      if (route === undefined || this.#isSingleRequest(route)) {
        if (value !== undefined) setRawValue(core, mutation, value)
        // Not awaited: the next call need not wait for the answer.
        return this.#sendSingleRequest(write, route)
      }
      if (value !== undefined && link.table?.lacksAnyColumn(write.members)) {
        // An unknown column may be new and hold local times, so read the layout and encode the row again.
        await link.table.refresh()
        const { calls } = this.#store
        value = encodeRow(calls, key, await decodeRow(calls, key, value), options?.encryption)
      }
      if (route.mode === 'behind') return await this.#writeToTable(write, value, route.flusher)
      const send = (): Promise<WriteOutcome> => sendWrite(this.#calls, method, key, mutation, options)
      return await writeThrough(this.#store, {
        ...write,
        value,
        begunMs,
        send,
        onBlocked: () => route.flusher.requestEarlyPass(),
      })
    } catch (error) {
      return rejectWithCallers(this.#calls.failure(error, method, key))
    } finally {
      leave()
    }
  }

  async #writeToTable(write: Write, value: RawValue | undefined, flusher: Flusher): Promise<WriteOutcome> {
    const { core, defaults } = this.#calls
    const { method, key, members, options } = write
    if (value !== undefined && this.#store.link.table?.layout?.createsRows === false)
      await this.#requireRow(key, options)
    flusher.onWrite(false)
    const send = (
      valueToSend: RawValue | undefined,
      amendment: Amendment | undefined,
    ): Promise<WriteOutcome> => {
      const mutation = new StoreMutation(valueToSend === undefined, options, defaults, amendment)
      mutation.onStored = flusher.onWrite
      if (valueToSend !== undefined) setRawValue(core, mutation, valueToSend)
      const outcome = sendWrite(this.#wholeRowCalls, method, key, mutation, options)
      return options?.when === undefined ? outcome : this.#withWholeRow(outcome, key, options)
    }
    return value === undefined
      ? send(undefined, undefined)
      : writeToTable(this.#store, { key, value, members, options, send })
  }

  /** If a condition has failed on a value that may be a pending partial row, a read completes it from the table. */
  async #withWholeRow(write: Promise<WriteOutcome>, key: string, options: SetOptions): Promise<WriteOutcome> {
    try {
      const outcome = await write
      const hasFailed = typeof outcome === 'object' && 'ok' in outcome && !outcome.ok
      if (!hasFailed || !this.reads.lacksLayout) return outcome
    } catch (error) {
      if (toCacheError(error).code !== 'SERIALIZATION') throw error
    }
    return { ok: false, current: await this.reads.entry(key, callOptionsOf(options)) }
  }

  /** @throws CacheError INVALID_ARGUMENT */
  #requireValidKey(key: string): void {
    const fault = this.#store.link.faultOfKey(key)
    if (fault !== undefined) throw invalidArgument(`no row can have the key ${quoteKey(key)}: ${fault}`)
  }

  /**
   * Refuses a write to a row that does not exist. If the database is unreachable, the write is accepted.
   * @throws CacheError INVALID_ARGUMENT
   */
  async #requireRow(key: string, options: SetOptions | undefined): Promise<void> {
    if ((await this.reads.value(key, callOptionsOf(options)).catch(() => true)) !== undefined) return
    throw invalidArgument(
      `there is no row ${quoteKey(key)}, and only the database gives out the keys of this table: insert the row with SQL`,
    )
  }

  #withErrorContext<T>(method: string, key: string, result: Promise<T>): Promise<T> {
    return result.catch((error: unknown) => rejectWithCallers(this.#calls.failure(error, method, key)))
  }
}

/** Picks the options that a write passes on to its reads. Others, such as `tags`, have another meaning for reads. */
function callOptionsOf(options: SetOptions | undefined): CallOptions | undefined {
  const { timeout, signal } = options ?? {}
  return options && { ...(timeout !== undefined && { timeout }), ...(signal && { signal }) }
}

function notWritableError(name: string, mode: WriteMode | undefined, isDeletion: boolean): CacheError {
  const alternative = isDeletion
    ? 'drop the cached copy with evict'
    : `cache the value with cache.region('${name}').set`
  return invalidArgument(
    mode === undefined
      ? `a ${isDeletion ? 'delete' : 'set'} would not reach the store, because the region ${name} was created without \`write\`. Create it with write: through or behind, or only ${alternative}`
      : `the store of the region ${name} has no method \`write\`${isDeletion ? `: add one, or only ${alternative}` : ''}`,
  )
}
