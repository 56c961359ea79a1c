/**
 * The reads and writes of a region that has a store. Reads are `getOrSet` with the store as loader. Writes leave a pending
 * record, and reach the store at once (write-through.ts) or later (flusher.ts).
 */

import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { WriteMode } from '../../topology/region-settings.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import type { WriteOutcome } from '../calls/mutation.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { SetResult } from '../calls/shown-entry.ts'
import { checkKey } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import { type Loader, type LoadSettings, loadSettings } from '../loading/load-options.ts'
import { loadFromStore } from '../loading/loading-calls.ts'
import { DeleteMutation } from '../operations/delete.ts'
import type { Entry } from '../operations/entry.ts'
import { listOf } from '../operations/many-keys.ts'
import { readChecked } from '../operations/reads.ts'
import type { DeleteOptions, ReadOptions, SetOptions, WriteOptions } from '../options/client-options.ts'
import type { RegionStore } from './region-stores.ts'
import { StoreMutation } from './store-mutations.ts'
import type { StoreSettings } from './store-options.ts'
import { writeThrough } from './write-through.ts'

type Entries = Readonly<Record<string, unknown>> | Iterable<readonly [string, unknown, SetOptions?]>

/** Keys of one call that are under way at the same time. */
const PORTION = 1024
/** No condition matches it. */
const NO_VERSION: Version = { partitionEpoch: 0, sequence: 0 }

export class StoredRegion {
  readonly #calls: RegionCalls
  readonly #store: RegionStore
  readonly #settings: StoreSettings
  /** Of loads without options, by the write mode that they were made for. */
  #usual: { readonly mode: WriteMode | undefined; readonly settings: LoadSettings }
  /** The defaults of writes; undefined if there are none. */
  readonly #entry: SetOptions | undefined
  readonly #loader: Loader<unknown> = ({ key }) => this.#store.link.loadOne(key)

  /** @throws CacheError INVALID_ARGUMENT naming an option of loads */
  constructor(calls: RegionCalls, store: RegionStore, settings: StoreSettings) {
    this.#calls = calls
    this.#store = store
    this.#settings = settings
    this.#usual = { mode: undefined, settings: this.#loadSettings(undefined, undefined) }
    const { ttl, grace } = settings.load
    if (ttl !== undefined || grace !== undefined)
      this.#entry = { ...(ttl !== undefined && { ttl }), ...(grace !== undefined && { grace }) }
  }

  get(key: string, given: ReadOptions | undefined): Promise<unknown> {
    return this.#calls.enter('get', key, given, (options) => this.#get(key, options))
  }

  has(key: string, given: ReadOptions | undefined): Promise<boolean> {
    return this.#calls.enter('has', key, given, (options) =>
      this.#get(key, options).then((value) => value !== undefined),
    )
  }

  getEntry(key: string, given: ReadOptions | undefined): Promise<Entry<unknown> | undefined> {
    return this.#calls.enterSteps('getEntry', key, given, async (options) => {
      const value = await this.#get(key, options)
      if (value === undefined) return undefined
      // See `read`. While the cluster is away, the value comes from the store alone.
      const cached = readChecked(this.#calls, 'getEntry', key, options) as Promise<Entry<unknown> | undefined>
      const entry = await cached.catch(() => undefined)
      if (entry?.value !== undefined) return entry
      const createdAt = this.#calls.core.wallMs()
      const times = { createdAt, expiresAt: createdAt, ttlRemaining: 0 }
      return { value, version: NO_VERSION, valueVersion: NO_VERSION, ...times, tags: [], stale: false }
    })
  }

  mget(keys: Iterable<string>, given: ReadOptions | undefined): Promise<unknown[]> {
    return this.#calls.enterSteps('mget', undefined, given, async (options) => {
      const values: unknown[] = []
      await inPortions(listOf(keys, 'mget'), async (portion) => {
        values.push(...(await Promise.all(portion.map(async (key) => this.#get(key, options)))))
      })
      return values
    })
  }

  set(key: string, value: unknown, given: SetOptions | undefined): Promise<WriteOutcome> {
    return this.#calls.enter('set', key, given, (options) => this.#set('set', key, value, options))
  }

  delete(key: string, given: DeleteOptions | undefined): Promise<boolean> {
    return this.#calls.enterSteps('delete', key, given, (options) => this.#delete('delete', key, options))
  }

  mset(entries: Entries, given: SetOptions | undefined): Promise<Map<string, Version | CacheError>> {
    return this.#calls.enterSteps('mset', undefined, given, async (options) => {
      if (typeof entries !== 'object' || entries === null)
        throw invalidArgument('entries must be an object, or an iterable of [key, value]')
      const outcomes = new Map<string, Version | CacheError>()
      const one = async ([key, value, own]: readonly [string, unknown, SetOptions?]): Promise<void> => {
        try {
          const checked = this.#calls.core.options.check('an entry of mset', own)
          // See StoreMutation.
          const outcome = (await this.#set('mset', key, value, { ...options, ...checked })) as
            | Version
            | SetResult<unknown>
          if ('ok' in outcome && !outcome.ok)
            throw new CacheError('CONDITION_FAILED', 'the condition did not hold')
          outcomes.set(key, 'ok' in outcome ? outcome.version : outcome)
        } catch (error) {
          outcomes.set(key, this.#calls.failure(error, 'mset', key))
        }
      }
      const list = Symbol.iterator in entries ? entries : Object.entries(entries)
      await inPortions<readonly [string, unknown, SetOptions?]>(list, async (portion) => {
        // A write that is retried could land after a later one of its key, so only the last is made.
        await Promise.all([...new Map(portion.map((entry) => [entry[0], entry])).values()].map(one))
      })
      return outcomes
    })
  }

  mdelete(keys: Iterable<string> | AsyncIterable<string>, given: WriteOptions | undefined): Promise<number> {
    return this.#calls.enterSteps('mdelete', undefined, given, async (options) => {
      let done = 0
      await inPortions(listOf(keys, 'mdelete'), async (portion) => {
        const ends = await Promise.allSettled(portion.map((key) => this.#delete('mdelete', key, options)))
        done += ends.filter((end) => end.status === 'fulfilled' && end.value).length
        const errors = ends.flatMap((end) => (end.status === 'rejected' ? [toCacheError(end.reason)] : []))
        const error = errors.find(({ outcome }) => outcome === 'unknown') ?? errors[0]
        if (error !== undefined) throw errorOfCall(error, { operation: 'mdelete', done })
      })
      return done
    })
  }

  async flush(): Promise<void> {
    await this.#store.flusher?.flush()
  }

  #get(key: string, options: ReadOptions | undefined): Promise<unknown> {
    const { read, allowStale, tags, maxStaleness } = options ?? {}
    if ((read ?? allowStale ?? tags ?? maxStaleness) === undefined) return this.#load(key, options)
    // These options are about the cached copy.
    return readChecked(this.#calls, 'get', key, options).then((value) =>
      value === undefined ? this.#load(key, options, true) : value,
    )
  }

  #load(key: string, options: ReadOptions | undefined, isFresh = false): Promise<unknown> {
    const { core, region } = this.#calls
    // Until the region is known, a store that writes may be behind.
    const unknown = this.#settings.store.write && 'behind'
    const mode = core.router.hasTopology ? region.record(core.router.topology).write : unknown
    if (this.#usual.mode !== mode) this.#usual = { mode, settings: this.#loadSettings(mode, undefined) }
    const settings = options === undefined ? this.#usual.settings : this.#loadSettings(mode, options, isFresh)
    return loadFromStore(this.#calls, key, this.#loader, settings, mode === 'behind')
  }

  #loadSettings(mode: WriteMode | undefined, options: ReadOptions | undefined, fresh = false): LoadSettings {
    const timeoutMs = this.#calls.core.timeoutMs(options)
    // A write-behind region has no way around the cluster, so a read waits for it as long as it may.
    const own = {
      ...(mode === 'behind' && { cacheTimeout: timeoutMs }),
      ...(options?.signal && { signal: options.signal }),
    }
    return loadSettings({ ...this.#settings.load, ...own, fresh }, timeoutMs)
  }

  #set(
    method: 'set' | 'mset',
    key: string,
    value: unknown,
    given: SetOptions | undefined,
  ): Promise<WriteOutcome> {
    const { core, region, defaults } = this.#calls
    if (value === undefined) throw invalidArgument('a row cannot hold undefined: use delete, or store null')
    const options = this.#entry === undefined ? given : { ...this.#entry, ...given }
    const mutation = new StoreMutation(false, options, defaults)
    core.values.encodeFor(region, key, value, options?.encryption)
    mutation.setValue(core.values, core.valueBytesMax, core.copies)
    if (core.router.hasTopology) return this.#write(method, key, mutation, options)
    return this.#calls.locate(method, options).then(() => this.#write(method, key, mutation, options))
  }

  /** The cache cannot tell whether there was a row: the result is false only if a condition did not hold. */
  async #delete(
    method: 'delete' | 'mdelete',
    key: string,
    options: DeleteOptions | undefined,
  ): Promise<boolean> {
    const { core, region, defaults } = this.#calls
    if (!core.router.hasTopology) await this.#calls.locate(method, options)
    if (region.record(core.router.topology).write === undefined) {
      const mutation = new DeleteMutation(options, defaults)
      mutation.setCondition(options?.when)
      mutation.setMode(options?.mode)
      return (await this.#send(method, key, mutation, options)) === true
    }
    const outcome = await this.#write(method, key, new StoreMutation(true, options, defaults), options)
    return !(typeof outcome === 'object' && 'ok' in outcome && !outcome.ok)
  }

  #write(
    method: string,
    key: string,
    mutation: StoreMutation,
    options: WriteOptions | undefined,
  ): Promise<WriteOutcome> {
    const { core, region } = this.#calls
    const { flusher } = this.#store
    const { write } = region.record(core.router.topology)
    if (core.status.state === 'closed') throw new CacheError('CLOSED', 'the client is closed')
    if (write === undefined || flusher === undefined) throw cannotWrite(region.name, write)
    // The store could not tell the key from its hash.
    if (region.hashesLongKeys) checkKey(this.#store.calls.region, key)
    if (write === 'through') return this.#writeThrough(method, key, mutation, options)
    flusher.written(false)
    mutation.onStored = flusher.written
    return this.#send(method, key, mutation, options)
  }

  async #writeThrough(
    method: string,
    key: string,
    mutation: StoreMutation,
    options: WriteOptions | undefined,
  ): Promise<WriteOutcome> {
    const { pending } = this.#calls.core
    const send = (): Promise<WriteOutcome> => this.#send(method, key, mutation, options)
    const blocked = (): void => this.#store.flusher?.hurry()
    const { turn, leave } = this.#store.queue.join(key)
    pending.hold()
    try {
      return await writeThrough(this.#store, { method, key, mutation, options, turn, send, blocked })
    } catch (error) {
      return rejectWithCallers(this.#calls.failure(error, method, key))
    } finally {
      leave()
      pending.release()
    }
  }

  #send(
    method: string,
    key: string,
    mutation: StoreMutation | DeleteMutation,
    options: WriteOptions | undefined,
  ): Promise<WriteOutcome> {
    const { core, region } = this.#calls
    return this.#calls.send(
      new WriteCall(core, region, key, mutation, core.deadline(options), method),
      options,
    )
  }
}

function cannotWrite(name: string, mode: WriteMode | undefined): CacheError {
  return invalidArgument(
    mode === undefined
      ? `a set would not reach the store, because the region ${name} was created without \`write\`. Create it with write: through or behind, or only cache the value with cache.region('${name}').set`
      : `the store of the region ${name} has no method \`write\``,
  )
}

async function inPortions<T>(
  list: Iterable<T> | AsyncIterable<T>,
  run: (portion: T[]) => Promise<void>,
): Promise<void> {
  let portion: T[] = []
  const take = (): T[] => {
    const taken = portion
    portion = []
    return taken
  }
  if (Symbol.iterator in list) {
    for (const item of list) if (portion.push(item) === PORTION) await run(take())
  } else for await (const item of list) if (portion.push(item) === PORTION) await run(take())
  if (portion.length > 0) await run(portion)
}
