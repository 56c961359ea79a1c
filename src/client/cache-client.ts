/** Implements Cache: creates a call for each method and submits it to the router. */

import { CacheError } from '../kernel/errors.ts'
import type { Version } from '../kernel/ids.ts'
import type { Duration } from '../kernel/units.ts'
import { Flag, Opcode } from '../wire/operations.ts'
import type { Cache } from './cache.ts'
import type { Answer, Count } from './calls/answer.ts'
import { withStackAbove } from './calls/call-error.ts'
import { CallStarter } from './calls/call-starter.ts'
import { encodeTags, fillCount, Mutation, setMutation, type WriteOpcode } from './calls/mutation.ts'
import { ScanCall, type ScanPage } from './calls/partition-calls.ts'
import type { Link } from './calls/pending.ts'
import { ReadCall, type ReadOpcode } from './calls/read-call.ts'
import { RegionHandle } from './calls/target.ts'
import { type SetResult, WriteCall, type WriteOutcome } from './calls/write-call.ts'
import { ClientCore, type ClientPorts } from './client-core.ts'
import type {
  ConnectionEvent,
  ConnectionState,
  EventDetails,
  LoaderError,
  NotStored,
} from './connection/connection-status.ts'
import type { GetOrSetOptions, Loader, LoaderOfMany, WrapOptions } from './loading/load-options.ts'
import { getOrSet, getOrSetMany } from './loading/loading-calls.ts'
import { wrap } from './loading/wrap.ts'
import type { Lock } from './locks/lock.ts'
import { LockInspector } from './locks/lock-inspector.ts'
import {
  type LockOptions,
  lock,
  type TryLockOptions,
  tryLock,
  type WithLockOptions,
  withLock,
} from './locks/locking-calls.ts'
import { type ChannelPattern, publish, type SubscribeOptions, subscribe } from './messages/messaging-calls.ts'
import type { MessageHandler, Subscription } from './messages/subscription.ts'
import { MISS, type NearCache } from './near/near-cache.ts'
import type { Invalidation } from './near/near-caches.ts'
import { warnWithoutNearCache } from './near/near-options.ts'
import { NearRead, stalenessOf, usesNear } from './near/near-read.ts'
import { Atomic, AtomicCall } from './operations/atomic.ts'
import { Batch } from './operations/batch.ts'
import type { Entry } from './operations/entry.ts'
import { setMany } from './operations/many-entries.ts'
import { deleteMany, getMany, type RegionCalls } from './operations/many-keys.ts'
import { type RateLimitOptions, type RateLimitResult, rateLimit } from './operations/rate-limit.ts'
import { clearRegion, regionStats } from './operations/region-calls.ts'
import { changeAndReturn } from './operations/returned-values.ts'
import type { Stats } from './operations/stats.ts'
import { type Method, refuseArguments } from './options/call-options.ts'
import {
  type CallOptions,
  type ClientSettings,
  type CloseOptions,
  type CountOptions,
  checkCounterStep,
  type DeleteOptions,
  type FallbackOptions,
  type GetAndTouchOptions,
  type GetOptions,
  type IncrementOptions,
  type PublishOptions,
  parseTtlMs,
  type ReadOptions,
  readCode,
  type ScanOptions,
  type SetOptions,
  type WriteOptions,
} from './options/client-options.ts'
import { openKeys } from './options/encryption.ts'
import { withFallback } from './options/fallback.ts'
import { type ReencryptOptions, type ReencryptProgress, reencrypt } from './reencryption/reencryption.ts'
import {
  type InvalidatedRegion,
  type InvalidationStrategy,
  invalidate,
  registerStrategy,
} from './searches/invalidation.ts'
import { Scan } from './searches/scan.ts'
import { type InvalidateTagsOptions, invalidateTags } from './searches/tag-invalidation.ts'
import { keysToDelete } from './searches/thorough-scan.ts'
import type { KeyPattern, Watch, WatchOptions } from './watching/watch.ts'
import { watch } from './watching/watching-calls.ts'

export class CacheClient<V = unknown> implements Cache<V> {
  readonly #core: ClientCore
  readonly #starter: CallStarter
  readonly #region: RegionHandle
  readonly #calls: RegionCalls
  readonly #near: NearCache | undefined

  /**
   * Use `openClient`.
   * @param starter shared by the regions of a client
   */
  constructor(core: ClientCore, region: RegionHandle, starter: CallStarter = new CallStarter(core)) {
    this.#core = core
    this.#starter = starter
    this.#region = region
    const { ttlMs, durability, readKind } = core.settings
    this.#near = core.near?.of(region)
    this.#calls = { starter, region, defaults: { ttlMs, durability }, readKind, near: this.#near }
  }

  get<T = V, F = T>(key: string, options: FallbackOptions<F>): Promise<T | F>
  get(key: string, options?: GetOptions<V>): Promise<V | undefined>
  get<T>(key: string, options?: GetOptions<T>): Promise<T | undefined>
  get(key: string, options?: GetOptions<unknown>): Promise<unknown> {
    if (options === undefined || options === null) {
      const core = this.#core
      const near = this.#near
      if (near !== undefined) {
        const value = near.read(key)
        if (value !== MISS) return core.turns.answer(value, near.hitMs)
      } else {
        const found = core.router.getNow(this.#region, key, this.#calls.readKind)
        if (found !== undefined) return found
      }
      const readKind =
        near === undefined
          ? this.#calls.readKind
          : near.readKind(this.#calls.readKind, this.#region, core.router.topology)
      const call = new ReadCall(
        core,
        this.#region,
        key,
        Opcode.get,
        readKind,
        0,
        core.budget(undefined),
        undefined,
        undefined,
        near === undefined ? undefined : new NearRead(near, key),
      )
      core.router.submit(call, 0)
      call.isAwaited = true
      return call.promise
    }
    const value = this.#read('get', key, Opcode.get, options)
    return options.fallback === undefined ? value : withFallback(value, options.fallback)
  }

  getEntry(key: string, options?: ReadOptions): Promise<Entry<V> | undefined>
  getEntry<T>(key: string, options?: ReadOptions): Promise<Entry<T> | undefined>
  getEntry(key: string, options?: ReadOptions): Promise<Entry<unknown> | undefined> {
    return this.#read('getEntry', key, Opcode.getEntry, options) as Promise<Entry<unknown> | undefined>
  }

  peek(key: string): V | undefined
  peek<T>(key: string): T | undefined
  peek(key: string): unknown {
    if (this.#near === undefined) {
      warnWithoutNearCache()
      return undefined
    }
    const value = this.#near.read(key)
    return value === MISS ? undefined : value
  }

  has(key: string, options?: ReadOptions): Promise<boolean> {
    return this.#read('has', key, Opcode.has, options) as Promise<boolean>
  }

  ttl(key: string, options?: ReadOptions): Promise<number | undefined> {
    return this.#read('ttl', key, Opcode.ttl, options) as Promise<number | undefined>
  }

  set(key: string, value: V, options?: SetOptions & { readonly when?: never }): Promise<Version>
  set(key: string, value: V, options: SetOptions): Promise<SetResult<V>>
  // The arguments after the options are those of other clients: set(key, value, 'EX', 60, 'NX').
  set(
    key: string,
    value: V,
    options?: SetOptions,
    fourth?: unknown,
    fifth?: unknown,
    sixth?: unknown,
  ): Promise<Version | SetResult<V>> {
    return this.#starter.start('set', key, fourth === undefined ? options : undefined, (own) => {
      if (fourth !== undefined) refuseArguments('set', [options, fourth, fifth, sixth])
      const { values, valueBytesMax, copies } = this.#core
      const { defaults } = this.#calls
      const mutation = setMutation(values, this.#region, key, value, own, defaults, valueBytesMax, copies)
      return this.#writeCall('set', key, mutation, own)
    }) as Promise<Version | SetResult<V>>
  }

  delete(key: string, options?: DeleteOptions): Promise<boolean> {
    return this.#write('delete', key, Opcode.delete, options, (mutation, own) => {
      mutation.setCondition(own?.when)
      mutation.setMode(own?.mode)
    }) as Promise<boolean>
  }

  expire(key: string, ttl: Duration, options?: WriteOptions): Promise<boolean> {
    return this.#write('expire', key, Opcode.expire, options, (mutation) =>
      mutation.setTtl(parseTtlMs(ttl)),
    ) as Promise<boolean>
  }

  touch(key: string, options?: WriteOptions): Promise<boolean> {
    return this.#write('touch', key, Opcode.touch, options, () => {}) as Promise<boolean>
  }

  getAndDelete(key: string, options?: WriteOptions): Promise<V | undefined>
  getAndDelete<T>(key: string, options?: WriteOptions): Promise<T | undefined>
  getAndDelete(key: string, options?: WriteOptions): Promise<unknown> {
    return changeAndReturn(this.#calls, 'getAndDelete', key, options)
  }

  getAndTouch(key: string, options?: GetAndTouchOptions): Promise<V | undefined>
  getAndTouch<T>(key: string, options?: GetAndTouchOptions): Promise<T | undefined>
  getAndTouch(key: string, options?: GetAndTouchOptions): Promise<unknown> {
    return changeAndReturn(this.#calls, 'getAndTouch', key, options)
  }

  increment(key: string, by = 1, options?: IncrementOptions): Promise<number> {
    return this.#add('increment', key, by, options)
  }

  decrement(key: string, by = 1, options?: IncrementOptions): Promise<number> {
    return this.#add('decrement', key, by, options)
  }

  count(key: string, by?: number, options?: CountOptions & { readonly when?: never }): Promise<Count>
  count(key: string, by: number | undefined, options: CountOptions): Promise<Count | undefined>
  async count(key: string, by = 1, options?: CountOptions): Promise<Count | undefined> {
    const answer = await this.#write('count', key, Opcode.count, options, (mutation, own) =>
      fillCount(mutation, by, own, this.#calls.defaults.ttlMs),
    )
    return (answer as Answer).value as Count | undefined
  }

  rateLimit(key: string, options: RateLimitOptions): Promise<RateLimitResult> {
    return rateLimit(this.#calls, key, options)
  }

  getOrSet<T = V>(key: string, load: Loader<T>, options?: GetOrSetOptions<T>): Promise<T> {
    return getOrSet(this.#calls, key, load as Loader<unknown>, options) as Promise<T>
  }

  getOrSetMany<T = V>(
    keys: Iterable<string>,
    load: LoaderOfMany<T>,
    options?: GetOrSetOptions<T>,
  ): Promise<T[]> {
    return getOrSetMany(this.#calls, keys, load as LoaderOfMany<unknown>, options) as Promise<T[]>
  }

  wrap<A extends readonly unknown[], T>(
    load: (...args: A) => T | Promise<T>,
    options: WrapOptions<A, T>,
  ): (...args: A) => Promise<T> {
    return wrap(this, load, options)
  }

  mget(keys: Iterable<string>, options?: ReadOptions): Promise<(V | undefined)[]>
  mget<T>(keys: Iterable<string>, options?: ReadOptions): Promise<(T | undefined)[]>
  mget(keys: Iterable<string>, options?: ReadOptions): Promise<unknown[]> {
    return getMany(this.#calls, keys, options)
  }

  mset(
    entries: Readonly<Record<string, V>> | Iterable<readonly [string, V, SetOptions?]>,
    options?: SetOptions & { readonly when?: never },
  ): Promise<Map<string, Version | CacheError>> {
    return setMany(this.#calls, entries, options)
  }

  mdelete(keys: Iterable<string> | AsyncIterable<string>, options?: WriteOptions): Promise<number> {
    return deleteMany(this.#calls, keys, options)
  }

  batch(): Batch<V> {
    return new Batch<V>(this, (options) => this.#starter.check('batch.execute', options))
  }

  atomic(): Atomic<V> {
    const { starter, defaults } = this.#calls
    return new Atomic(starter, this.#region, defaults, (checks, writes, options) =>
      starter.start('atomic.execute', undefined, options, (own) => {
        const core = this.#core
        return new AtomicCall(core, this.#region, checks, writes, own, defaults, core.budget(own))
      }),
    )
  }

  scan(pattern = '*', options?: ScanOptions): Scan {
    return this.#scan('scan', pattern, options)
  }

  async keys(pattern = '*', options?: ScanOptions): Promise<string[]> {
    const keys: string[] = []
    for await (const key of this.#scan('keys', pattern, options)) keys.push(key)
    return keys
  }

  invalidateTags(tags: string | readonly string[], options?: InvalidateTagsOptions): Promise<void> {
    return invalidateTags(this.#calls, tags, options)
  }

  invalidate(strategy: string, ...args: readonly unknown[]): Promise<void> {
    const region: InvalidatedRegion = {
      delete: (key) => this.delete(key),
      mdelete: (keys) => this.mdelete(keys),
      scan: (pattern) => keysToDelete(this.#calls, pattern),
      invalidateTags: (tags) => this.invalidateTags(tags),
    }
    return invalidate(region, this.#core.strategies, strategy, args)
  }

  registerInvalidationStrategy(name: string, strategy: InvalidationStrategy): void {
    registerStrategy(this.#core.strategies, name, strategy)
  }

  clear(options?: WriteOptions): Promise<number> {
    return clearRegion(this.#calls, options)
  }

  reencrypt(options?: ReencryptOptions): Promise<ReencryptProgress> {
    return reencrypt(this.#calls, options)
  }

  publish(channel: string, message: unknown, options?: PublishOptions): Promise<number> {
    return publish(this.#calls, channel, message, options)
  }

  subscribe<T = unknown>(
    name: string | ChannelPattern,
    handler?: MessageHandler<T>,
    options?: SubscribeOptions,
  ): Promise<Subscription<T>> {
    return subscribe(this.#calls, name, handler, options)
  }

  watch<T = V>(name: string | KeyPattern, options?: WatchOptions): Promise<Watch<T>> {
    return watch<T>(this.#calls, name, options)
  }

  lock(key: string, options?: LockOptions): Promise<Lock> {
    return lock(this.#calls, key, options)
  }

  tryLock(key: string, options?: TryLockOptions): Promise<Lock | undefined> {
    return tryLock(this.#calls, key, options)
  }

  withLock<T>(key: string, run: (lock: Lock) => T | Promise<T>, options?: WithLockOptions): Promise<T> {
    return withLock(this.#calls, key, run, options)
  }

  region<T = V>(name: string): Cache<T> {
    return new CacheClient<T>(this.#core, this.#region.sibling(name), this.#starter)
  }

  stats(options?: CallOptions): Promise<Stats> {
    return regionStats(this.#calls, options)
  }

  get status(): ConnectionState {
    return this.#core.status.state
  }

  on(event: ConnectionEvent, listener: () => void): () => void
  on(event: 'loaderError', listener: (failure: LoaderError) => void): () => void
  on(event: 'notStored', listener: (what: NotStored) => void): () => void
  on(event: 'tokenError', listener: (error: unknown) => void): () => void
  on(event: 'invalidation', listener: (what: Invalidation) => void): () => void
  on<E extends keyof EventDetails>(event: E, listener: (detail: EventDetails[E]) => void): () => void {
    return this.#core.status.on(event, listener)
  }

  close(options?: CloseOptions): Promise<void> {
    return options?.drain === true ? this.#core.drain(options.timeout) : this.#core.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** For tools: the locks of this region. */
  get locks(): LockInspector {
    return new LockInspector(this.#calls)
  }

  /** For tests and tools: reads from one node by name, whether or not it is the primary. */
  inspect(nodeId: string): NodeInspector<V> {
    const link = this.#core.router.link(nodeId)
    if (link === undefined)
      throw new CacheError('INVALID_ARGUMENT', `there is no node ${JSON.stringify(nodeId)}`)
    const read = (method: Method, key: string, opcode: ReadOpcode, options?: ReadOptions): Promise<unknown> =>
      this.#read(method, key, opcode, { read: 'replica', ...options }, link)
    return {
      get: (key, options) => read('get', key, Opcode.get, options) as Promise<V | undefined>,
      getEntry: (key, options) =>
        read('getEntry', key, Opcode.getEntry, options) as Promise<Entry<V> | undefined>,
    }
  }

  #read(
    method: Method,
    key: string,
    opcode: ReadOpcode,
    options: ReadOptions | undefined,
    link?: Link,
  ): Promise<unknown> {
    return this.#starter.start(method, key, options, (own) => {
      const core = this.#core
      const flags = own?.allowStale === true ? Flag.allowStale : 0
      const given = own?.read === undefined ? this.#calls.readKind : readCode(own.read)
      const tags = own?.tags === undefined ? undefined : encodeTags(own.tags)
      const near = link === undefined && usesNear(own) ? this.#near : undefined
      const kind = near === undefined ? given : near.readKind(given, this.#region, core.router.topology)
      const isKept = near !== undefined && (opcode === Opcode.get || opcode === Opcode.getEntry)
      const fill = isKept ? new NearRead(near, key) : undefined
      const budget = core.budget(own)
      const stalenessMs = stalenessOf(own)
      const call = new ReadCall(core, this.#region, key, opcode, kind, flags, budget, link, tags, fill)
      if (near !== undefined) answerNear(near, call, key, opcode, stalenessMs)
      return call
    })
  }

  #write<O extends WriteOptions>(
    method: Method,
    key: string,
    opcode: WriteOpcode,
    options: O | undefined,
    fill: (mutation: Mutation, options: O | undefined) => void,
  ): Promise<WriteOutcome> {
    return this.#starter.start(method, key, options, (own) => {
      const mutation = new Mutation(opcode, own, this.#calls.defaults)
      fill(mutation, own)
      return this.#writeCall(method, key, mutation, own)
    })
  }

  #add(
    method: 'increment' | 'decrement',
    key: string,
    by: number,
    options: IncrementOptions | undefined,
  ): Promise<number> {
    return this.#write(method, key, Opcode.increment, options, (mutation, own) => {
      const step = checkCounterStep(by)
      mutation.by = method === 'increment' ? step : -step
      mutation.initial = checkCounterStep(own?.initial ?? 0)
      mutation.setTtl(own?.ttl === undefined ? this.#calls.defaults.ttlMs : parseTtlMs(own.ttl))
    }) as Promise<number>
  }

  #writeCall(method: Method, key: string, mutation: Mutation, options: CallOptions | undefined): WriteCall {
    return new WriteCall(this.#core, this.#region, key, mutation, this.#core.budget(options), method)
  }

  #scan(method: 'scan' | 'keys', pattern: string, given: ScanOptions | undefined): Scan {
    const { starter, region, readKind } = this.#calls
    const core = this.#core
    const fetch = (
      partition: number,
      bucket: number,
      bytes: Uint8Array,
      bytesMax: number,
    ): Promise<ScanPage> =>
      starter.start(method, undefined, given, (own) => {
        const budget = core.budget(own)
        return new ScanCall(region, partition, bucket, bytesMax, bytes, readKind, budget, method)
      })
    try {
      const options = starter.check(method, given)
      return new Scan(region, () => region.group(core.router.topology), fetch, pattern, options)
    } catch (error) {
      throw withStackAbove(starter.failure(error, method), this.#scan)
    }
  }
}

/** Answers a read of the value or of whether there is one, if the near cache can. */
function answerNear(
  near: NearCache,
  call: ReadCall,
  key: string,
  opcode: ReadOpcode,
  stalenessMs: number | undefined,
): void {
  if (opcode !== Opcode.get && opcode !== Opcode.has) return
  const entry = near.entry(key, stalenessMs)
  if (entry !== undefined) call.resolve(opcode === Opcode.has ? !entry.isAbsent : near.valueOf(entry))
}

/** Reads what one node holds. */
export interface NodeInspector<V> {
  get(key: string, options?: ReadOptions): Promise<V | undefined>
  getEntry(key: string, options?: ReadOptions): Promise<Entry<V> | undefined>
}

/** Opens a connected client over the given ports. @throws CacheError UNAVAILABLE, NOT_READY, UNKNOWN_REGION, CONFIGURATION. */
export async function openClient<V>(
  ports: ClientPorts,
  settings: ClientSettings,
  onClose: () => Promise<void> = async () => {},
): Promise<CacheClient<V>> {
  const region = new RegionHandle(settings.region, settings.keyPrefix, settings.hashesLongKeys)
  const { encryption } = settings
  const keys = encryption && (await openKeys(encryption, ports))
  const core = new ClientCore(ports, settings, onClose, keys)
  try {
    await core.contact()
    region.record(core.router.topology)
  } catch (error) {
    await core.close()
    throw error
  }
  return new CacheClient<V>(core, region)
}
