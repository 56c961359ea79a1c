/**
 * The writes of a region that has a store. They leave a pending record, and reach the store at once (write-through.ts) or
 * later (flusher.ts).
 */

import { CacheError, invalidArgument, quoteKey, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { WriteMode } from '../../topology/region-settings.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import type { WriteOutcome } from '../calls/mutation.ts'
import { reserveBytes } from '../calls/pending.ts'
import { RegionCalls } from '../calls/region-calls.ts'
import type { SetResult } from '../calls/shown-entry.ts'
import { checkKey, type RegionHandle } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import type { ClientCore } from '../client-core.ts'
import { RawValue } from '../codecs/raw-value.ts'
import { DeleteMutation } from '../operations/delete.ts'
import { keyOfPair } from '../operations/many-entries.ts'
import { listOf } from '../operations/many-keys.ts'
import type { CallOptions, DeleteOptions, SetOptions, WriteOptions } from '../options/client-options.ts'
import type { RegionOptions } from '../options/region-options.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import type { Flusher } from './flusher.ts'
import { type RegionStore, regionStores } from './region-stores.ts'
import { isRow, membersOf, RowFormat } from './row-format.ts'
import { encodedRow, rowValue, setRawValue, toCached } from './row-values.ts'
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
  /** Of a row of a table. */
  readonly members: readonly string[]
  readonly options: SetOptions | undefined
  /** Of a delete: what is sent if it concerns only the copy. */
  readonly ofCopy?: DeleteMutation
}

/** Where a write goes. Undefined: it only removes the copy. */
type Way = { readonly mode: WriteMode; readonly flusher: Flusher } | undefined

const NO_MEMBERS: readonly string[] = []
/** About what a waiting write takes besides its value. */
const WRITE_BYTES = 2048

export class StoredRegion {
  readonly reads: StoredReads
  readonly #calls: RegionCalls
  readonly #wholeRows: RegionCalls
  readonly #store: RegionStore
  /** The defaults of writes; undefined if there are none. */
  readonly #entry: SetOptions | undefined

  /** @throws CacheError INVALID_ARGUMENT naming an option */
  constructor(core: ClientCore, region: RegionHandle, options: RegionOptions, settings: StoreSettings) {
    const { table } = settings.store
    const callsFor = (reading: 'any' | 'whole'): RegionCalls =>
      new RegionCalls(
        core,
        table === undefined
          ? region
          : region.sibling(region.name, new RowFormat(core, options, table, reading)),
      )
    this.#calls = callsFor('any')
    this.#wholeRows = callsFor('whole')
    this.#store = core.features.get(regionStores).open(region, options, settings)
    this.reads = new StoredReads({
      calls: this.#calls,
      wholeRows: this.#wholeRows,
      store: this.#store,
      settings,
      hasSchema: options.schema !== undefined,
    })
    const { ttl, grace } = settings.load
    if (ttl !== undefined || grace !== undefined)
      this.#entry = { ...(ttl !== undefined && { ttl }), ...(grace !== undefined && { grace }) }
  }

  /** For the calls that concern only the copies. */
  get handle(): RegionHandle {
    return this.#calls.region
  }

  /** The key under which a row is cached. */
  readonly spelt = <K>(key: K): K | string =>
    typeof key === 'string' ? (this.#store.link.table?.spelt(key) ?? key) : key

  set(key: string, value: unknown, given: SetOptions | undefined): Promise<WriteOutcome> {
    return this.#calls.enter('set', key, given, (options) => this.#set('set', key, value, options))
  }

  delete(key: string, given: DeleteOptions | undefined): Promise<boolean> {
    return this.#calls.enterSteps('delete', key, given, (options) => this.#delete('delete', key, options))
  }

  evict(key: string, given: WriteOptions | undefined): Promise<boolean> {
    return this.#calls.enterSteps('evict', key, given, (options) => this.#delete('evict', key, options))
  }

  mset(entries: Entries, given: SetOptions | undefined): Promise<Map<string, Version | CacheError>> {
    return this.#calls.enterSteps('mset', undefined, given, async (options) => {
      if (typeof entries !== 'object' || entries === null)
        throw invalidArgument('entries must be an object, or an iterable of [key, value]')
      const outcomes = new Map<string, Version | CacheError>()
      const addsUp = this.#store.link.table !== undefined
      const one = async ([key, value, own]: readonly [string, unknown, SetOptions?]): Promise<void> => {
        try {
          const checked = this.#calls.core.options.check('an entry of mset', own)
          // See StoreMutation.
          const outcome = (await this.#set('mset', key, value, { ...options, ...checked })) as
            | Version
            | SetResult<unknown>
          if ('ok' in outcome && !outcome.ok)
            throw new CacheError('CONDITION_FAILED', 'the condition did not hold')
          if (addsUp && outcomes.get(key) instanceof CacheError) return
          outcomes.set(key, 'ok' in outcome ? outcome.version : outcome)
        } catch (error) {
          outcomes.set(key, this.#calls.failure(error, 'mset', key))
        }
      }
      await writeList(this.#calls, Symbol.iterator in entries ? entries : Object.entries(entries), {
        isWrite: true,
        keyOf: (pair) => this.spelt(keyOfPair(pair)),
        sendEarly: one,
        undroppableTags: (pair) => pair?.[2]?.tags ?? options?.tags ?? [],
      })
      return outcomes
    })
  }

  mdelete(keys: Iterable<string> | AsyncIterable<string>, given: WriteOptions | undefined): Promise<number> {
    return this.#calls.enterSteps('mdelete', undefined, given, async (options) => {
      let done = 0
      let failure: CacheError | undefined
      const one = async (key: string): Promise<void> => {
        try {
          if (await this.#delete('mdelete', key, options)) done++
        } catch (error) {
          // An unknown outcome says more than a known one.
          if (failure === undefined || toCacheError(error).outcome === 'unknown')
            failure = toCacheError(error)
        }
      }
      const handling = { isWrite: true, keyOf: this.spelt, sendEarly: one }
      await writeList(this.#calls, listOf(keys, 'mdelete'), handling, () => {
        if (failure !== undefined) throw errorOfCall(failure, { operation: 'mdelete', done })
      })
      return done
    })
  }

  async flush(): Promise<void> {
    await this.#store.flusher?.flush()
  }

  #set(
    method: 'set' | 'mset',
    key: string,
    value: unknown,
    given: SetOptions | undefined,
  ): Promise<WriteOutcome> {
    const { table } = this.#store.link
    if (value === undefined) throw invalidArgument('a row cannot hold undefined: use delete, or store null')
    if (table !== undefined && !isRow(value))
      throw invalidArgument('the value of a row must be an object with columns as its members')
    const options = this.#entry === undefined ? given : { ...this.#entry, ...given }
    if (table?.opening() === undefined) return this.#setValue(this.#calls, method, key, value, options)
    // The caller may change the value meanwhile.
    const encoded = encodedRow(this.#calls, key, value, options?.encryption)
    const copy = rowValue(this.#store.calls, key, encoded)
    const run = (): Promise<WriteOutcome> => this.#setValue(this.#store.calls, method, key, copy, options)
    const { spelt, handle: region } = this
    const entry = {
      region,
      tags: [options?.tags ?? []].flat(),
      // The spelling is known by the time that an invalidation has to remove the entry.
      get key(): string {
        return spelt(key)
      },
    }
    return this.#named(method, key, this.#afterOpening(run, encoded.bytes.length, entry) ?? run())
  }

  /** @param encoding the calls whose format encodes the value */
  #setValue(
    encoding: RegionCalls,
    method: 'set' | 'mset',
    given: string,
    value: unknown,
    options: SetOptions | undefined,
  ): Promise<WriteOutcome> {
    const { core, defaults } = this.#calls
    const { table } = this.#store.link
    const key = this.spelt(given)
    const mutation = new StoreMutation(false, options, defaults)
    core.values.encodeFor(encoding.region, key, toCached(encoding, value), options?.encryption)
    mutation.setValue(core.values, core.valueBytesMax, core.copies)
    const members = table !== undefined && isRow(value) ? membersOf(value).map(([name]) => name) : NO_MEMBERS
    return this.#write({ method, key, mutation, members, options })
  }

  /** The cache cannot tell whether there was a row: for a row, the result is false only if a condition did not hold. */
  #delete(
    method: 'delete' | 'mdelete' | 'evict',
    given: string,
    options: DeleteOptions | undefined,
  ): Promise<boolean> {
    const run = async (): Promise<boolean> => {
      const { defaults } = this.#calls
      const ofCopy = new DeleteMutation(options, defaults)
      ofCopy.setCondition(options?.when)
      ofCopy.setMode(options?.mode)
      const key = this.spelt(given)
      const mutation = new StoreMutation(true, options, defaults)
      const outcome = await this.#write({
        method,
        key,
        mutation,
        members: NO_MEMBERS,
        options,
        ofCopy,
      })
      return outcome !== false && !(typeof outcome === 'object' && 'ok' in outcome && !outcome.ok)
    }
    return this.#afterOpening(run, 0) ?? run()
  }

  /** Undefined if the layout of a table need not be awaited. @param entry what the write stores, for invalidations */
  #afterOpening<T>(run: () => Promise<T>, bytes: number, entry?: StoredEntry): Promise<T> | undefined {
    const opening = this.#store.link.table?.opening()
    if (opening === undefined) return undefined
    const { order } = this.#calls.core
    const number = order.callNumber()
    return this.#counted(bytes, entry, () => opening.then(() => order.asOf(number, run)))
  }

  /** Counts a write that waits outside of the router, and lets invalidations find it. @throws CacheError OVERLOADED */
  #counted<T>(bytes: number, entry: StoredEntry | undefined, run: () => Promise<T>): Promise<T> {
    const { core, region } = this.#calls
    reserveBytes(core.pending, bytes + WRITE_BYTES)
    const write = core.order.enterSteps(region, entry)
    core.pending.hold()
    const end = (outcome: unknown): void => {
      core.pending.bytes -= bytes + WRITE_BYTES
      write.end(outcome)
      core.pending.release()
    }
    const running = run()
    running.then(end, end)
    return running
  }

  #write(write: Write): Promise<WriteOutcome> {
    const { core, region } = this.#calls
    const { method, key, mutation } = write
    core.order.sendReserved(region, key, true)
    const known = core.router.hasTopology ? { way: this.#wayOf(write) } : undefined
    if (known !== undefined && this.#isOneStep(known.way) && this.#store.queue.endOf(key) === undefined)
      return this.#sendStep(write, known.way)
    try {
      const [entry] = mutation.entriesOf(region, key)
      return this.#counted(mutation.valueBytes, entry, () => this.#writeInOrder(write, known))
    } catch (error) {
      mutation.copy?.release()
      return rejectWithCallers(this.#calls.failure(error, method, key))
    }
  }

  /** @throws CacheError if the write cannot be made */
  #wayOf({ method, key, ofCopy }: Write): Way {
    const { core, region } = this.#calls
    const { flusher } = this.#store
    const mode = region.record(core.router.topology).write
    if (ofCopy !== undefined && (method === 'evict' || ofCopy.isStale || mode === undefined)) return undefined
    if (core.status.state === 'closed') throw new CacheError('CLOSED', 'the client is closed')
    if (mode === undefined || flusher === undefined) throw cannotWrite(region.name, mode)
    // The store could not tell the key from its hash.
    if (region.hashesLongKeys) checkKey(this.#store.calls.region, key)
    return { mode, flusher }
  }

  #isOneStep(way: Way): boolean {
    return way === undefined || (way.mode === 'behind' && this.#store.link.table === undefined)
  }

  #sendStep(write: Write, way: Way): Promise<WriteOutcome> {
    if (way === undefined) return this.#send(this.#calls, write, write.ofCopy ?? write.mutation)
    this.#requireKey(write.key)
    way.flusher.written(false)
    write.mutation.onStored = way.flusher.written
    return this.#send(this.#calls, write, write.mutation)
  }

  /** A write that waits for this client's earlier calls on the key. @param known undefined until the cluster is */
  async #writeInOrder(write: Write, known: { readonly way: Way } | undefined): Promise<WriteOutcome> {
    const { core } = this.#calls
    const { link, queue } = this.#store
    const { method, key, mutation, options } = write
    // The mutation's own copy would end with its first call.
    let value = mutation.value && new RawValue(mutation.codec, Buffer.from(mutation.value))
    mutation.copy?.release()
    mutation.value = mutation.copy = undefined
    const begunMs = core.clock.nowMs()
    const { turn, leave } = queue.join(key)
    try {
      if (known === undefined) await this.#calls.locate(method, options)
      const way = known === undefined ? this.#wayOf(write) : known.way
      if (way !== undefined) {
        // The type of the key may have been changed.
        if (link.faultOfKey(key) !== undefined) await link.table?.refresh()
        this.#requireKey(key)
      }
      if (turn !== undefined && !(way === undefined && core.ownWaits.isWithinStore))
        await waitForEarlier(this.#store, key, turn, options)
      if (way === undefined || this.#isOneStep(way)) {
        if (value !== undefined) setRawValue(core, mutation, value)
        // Not awaited: the next call need not wait for the answer.
        return this.#sendStep(write, way)
      }
      if (value !== undefined && link.table?.lacks(write.members)) {
        // The column may be new, and hold local times.
        await link.table.refresh()
        const { calls } = this.#store
        value = encodedRow(calls, key, await rowValue(calls, key, value), options?.encryption)
      }
      if (way.mode === 'behind') return await this.#writeToTable(write, value, way.flusher)
      const send = (): Promise<WriteOutcome> => this.#send(this.#calls, write, mutation)
      return await writeThrough(this.#store, {
        ...write,
        value,
        begunMs,
        send,
        blocked: () => way.flusher.flushNow(),
      })
    } catch (error) {
      return rejectWithCallers(this.#calls.failure(error, method, key))
    } finally {
      leave()
    }
  }

  async #writeToTable(write: Write, value: RawValue | undefined, flusher: Flusher): Promise<WriteOutcome> {
    const { core, defaults } = this.#calls
    const { key, members, options } = write
    if (value !== undefined && this.#store.link.table?.layout?.createsRows === false)
      await this.#requireRow(key, options)
    flusher.written(false)
    const send = (sent: RawValue | undefined, amendment: Amendment | undefined): Promise<WriteOutcome> => {
      const mutation = new StoreMutation(sent === undefined, options, defaults, amendment)
      mutation.onStored = flusher.written
      if (sent !== undefined) setRawValue(core, mutation, sent)
      return this.#send(this.#wholeRows, write, mutation).catch(async (error: unknown) => {
        if (options?.when === undefined || toCacheError(error).code !== 'SERIALIZATION') throw error
        // The condition has failed on a pending write of some members.
        return { ok: false, current: await this.reads.entry(key, callOptionsOf(options)) }
      })
    }
    return value === undefined
      ? send(undefined, undefined)
      : writeToTable(this.#store, { key, value, members, options, send })
  }

  /** @throws CacheError INVALID_ARGUMENT */
  #requireKey(key: string): void {
    const fault = this.#store.link.faultOfKey(key)
    if (fault !== undefined) throw invalidArgument(`no row can have the key ${quoteKey(key)}: ${fault}`)
  }

  /** While the database is away the write is accepted. @throws CacheError INVALID_ARGUMENT */
  async #requireRow(key: string, options: SetOptions | undefined): Promise<void> {
    if ((await this.reads.value(key, callOptionsOf(options)).catch(() => true)) !== undefined) return
    throw invalidArgument(
      `there is no row ${quoteKey(key)}, and only the database gives out the keys of this table: insert the row with SQL`,
    )
  }

  #send(
    calls: RegionCalls,
    { method, key, options }: Pick<Write, 'method' | 'key' | 'options'>,
    mutation: StoreMutation | DeleteMutation,
  ): Promise<WriteOutcome> {
    const { core, region } = calls
    return calls.send(new WriteCall(core, region, key, mutation, core.deadline(options), method), options)
  }

  #named<T>(method: string, key: string, result: Promise<T>): Promise<T> {
    return result.catch((error: unknown) => rejectWithCallers(this.#calls.failure(error, method, key)))
  }
}

/** The `tags` of a write mean something else to a read. */
function callOptionsOf(options: SetOptions | undefined): CallOptions | undefined {
  const { timeout, signal } = options ?? {}
  return options && { ...(timeout !== undefined && { timeout }), ...(signal && { signal }) }
}

function cannotWrite(name: string, mode: WriteMode | undefined): CacheError {
  return invalidArgument(
    mode === undefined
      ? `a set would not reach the store, because the region ${name} was created without \`write\`. Create it with write: through or behind, or only cache the value with cache.region('${name}').set`
      : `the store of the region ${name} has no method \`write\``,
  )
}
