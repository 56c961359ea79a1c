/**
 * Implements the Cache interface by delegating each method to its own module. RegionCalls does what all methods have in
 * common, such as checking options and recording metrics.
 */

import { invalidArgument } from '../kernel/errors.ts'
import type { Version } from '../kernel/ids.ts'
import { checkFlag, isSignalName, refuseUnknown } from '../kernel/option-checks.ts'
import { type Duration, parseDurationMs } from '../kernel/units.ts'
import type { KeyRing } from '../security/key-ring.ts'
import { Opcode } from '../wire/operations.ts'
import type { StoredCache } from './cache.ts'
import { type Answer, Mutation } from './calls/mutation.ts'
import { RegionCalls } from './calls/region-calls.ts'
import type { SetResult } from './calls/shown-entry.ts'
import { checkKey, RegionHandle } from './calls/target.ts'
import { write } from './calls/write-call.ts'
import { ClientCore, type ClientPorts } from './client-core.ts'
import type { Mismatch } from './codecs/value-format.ts'
import type {
  ConnectionEvent,
  ConnectionState,
  EventDetails,
  LoaderError,
  NotStored,
  StoreError,
} from './connection/connection-status.ts'
import { formatOf } from './formats/region-format.ts'
import type { Stats } from './inspection/stats.ts'
import { regionStats } from './inspection/stats.ts'
import { generateKey, type KeyArguments, type KeyBuilder, registerKeyPattern } from './keys/key-patterns.ts'
import type { GetOrSetOptions, Loader, LoaderOfMany, WrapOptions } from './loading/load-options.ts'
import { getOrSet, getOrSetMany } from './loading/loading-calls.ts'
import { wrap } from './loading/wrap.ts'
import type { Lock } from './locks/lock.ts'
import { LockInspector } from './locks/lock-inspector.ts'
import { lock, tryLock, withLock } from './locks/locking-calls.ts'
import { type ChannelPattern, publish, subscribe } from './messages/messaging-calls.ts'
import type { MessageHandler, Subscription } from './messages/subscription.ts'
import { MISS } from './near-caches/near-cache.ts'
import type { Invalidation } from './near-caches/near-caches.ts'
import { warnWithoutNearCache } from './near-caches/near-options.ts'
import type { ClientMetrics } from './observing/client-meter.ts'
import { Atomic } from './operations/atomic.ts'
import { Batch } from './operations/batch.ts'
import { type Count, CountMutation, IncrementMutation } from './operations/counters.ts'
import { DeleteMutation, StorelessDeleteMutation } from './operations/delete.ts'
import type { Entry } from './operations/entry.ts'
import { setMany } from './operations/many-entries.ts'
import { deleteMany, evictMany, getMany } from './operations/many-keys.ts'
import { getTimed, getWithoutOptions, read, withFallback } from './operations/reads.ts'
import { changeAndReturn } from './operations/returned-values.ts'
import { setMutation } from './operations/set.ts'
import { clearRegion } from './operations/whole-region.ts'
import { refuseArguments } from './options/call-options.ts'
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
  type ScanOptions,
  type SetOptions,
  type WriteOptions,
} from './options/client-options.ts'
import { openKeys } from './options/encryption.ts'
import type {
  InvalidateTagsOptions,
  LockOptions,
  RateLimitOptions,
  ReencryptOptions,
  ReencryptProgress,
  RemoveOldVersionsOptions,
  SubscribeOptions,
  TryLockOptions,
  UpdateOptions,
  WatchOptions,
  WithLockOptions,
} from './options/methods.ts'
import { checkRegionOptions, type RegionOptions } from './options/region-options.ts'
import { shareInternalClass } from './other-package.ts'
import { type RateLimitResult, rateLimit } from './rate-limits/rate-limit.ts'
import { repeatIfFailed } from './removals/failed-removals.ts'
import type { LostRemoval } from './removals/removal.ts'
import { type InvalidationStrategy, invalidate, registerStrategy } from './searches/invalidation.ts'
import { allKeys, type Scan, scan } from './searches/scan.ts'
import { StoreInspector } from './stores/store-inspector.ts'
import { type StoreOptions, storeSettings } from './stores/store-options.ts'
import { StoredRegion } from './stores/stored-region.ts'
import { type OldVersions, removeOldVersions } from './sweeps/old-versions.ts'
import { reencrypt } from './sweeps/reencryption.ts'
import { invalidateTags } from './tags/tag-invalidation.ts'
import type { Change, UpdateContext } from './updates/draft.ts'
import { update } from './updates/update.ts'
import type { KeyPattern, Watch } from './watches/watch.ts'
import { watch } from './watches/watching-calls.ts'

export class CacheClient<V = unknown> implements StoredCache<V> {
  static {
    shareInternalClass(CacheClient, 'CacheClient')
  }

  readonly #core: ClientCore
  readonly #calls: RegionCalls
  /** Handles reads and writes if the region is backed by a store (a database). */
  readonly #storedRegion: StoredRegion | undefined

  /** Clients are created by `openClient` or `openLazyClient`, which also connect the core. */
  constructor(core: ClientCore, region: RegionHandle, storedRegion?: StoredRegion) {
    this.#core = core
    this.#calls = new RegionCalls(core, region)
    this.#storedRegion = storedRegion
  }

  get<T = V, F = T>(key: string, options: FallbackOptions<F>): Promise<T | F>
  get(key: string, options?: GetOptions<V>): Promise<V | undefined>
  get<T>(key: string, options?: GetOptions<T>): Promise<T | undefined>
  get(key: string, options?: GetOptions<unknown>): Promise<unknown> {
    const storedRegion = this.#storedRegion
    const calls = this.#calls
    if ((options === undefined || options === null) && storedRegion === undefined && !calls.isObserved)
      return calls.meter.tryCountUntimed() ? getWithoutOptions(calls, key) : getTimed(calls, key)
    const value = storedRegion?.reads.get(key, options) ?? read(calls, 'get', key, options)
    return options?.fallback === undefined ? value : withFallback(value, options.fallback)
  }

  getEntry(key: string, options?: ReadOptions): Promise<Entry<V> | undefined>
  getEntry<T>(key: string, options?: ReadOptions): Promise<Entry<T> | undefined>
  getEntry(key: string, options?: ReadOptions): Promise<Entry<unknown> | undefined> {
    return (
      this.#storedRegion?.reads.getEntry(key, options) ??
      (read(this.#calls, 'getEntry', key, options) as Promise<Entry<unknown> | undefined>)
    )
  }

  peek(key: string): V | undefined
  peek<T>(key: string): T | undefined
  peek(key: string): unknown {
    const { near, region } = this.#storedRegion?.reads.calls ?? this.#calls
    if (near === undefined) {
      warnWithoutNearCache()
      return undefined
    }
    if (typeof key !== 'string' && key) checkKey(region, key)
    const value = near.read(region, key)
    return value === MISS ? undefined : value
  }

  has(key: string, options?: ReadOptions): Promise<boolean> {
    return (
      this.#storedRegion?.reads.has(key, options) ??
      (read(this.#calls, 'has', key, options) as Promise<boolean>)
    )
  }

  ttl(key: string, options?: ReadOptions): Promise<number | undefined> {
    return read(this.#calls, 'ttl', key, options) as Promise<number | undefined>
  }

  set(key: string, value: V, options?: SetOptions & { readonly when?: never }): Promise<Version>
  set(key: string, value: V, options: SetOptions): Promise<SetResult<V>>
  // The extra parameters catch Redis-style calls such as set(key, value, 'EX', 60, 'NX'), to refuse them with advice.
  set(
    key: string,
    value: V,
    options?: SetOptions,
    fourth?: unknown,
    fifth?: unknown,
    sixth?: unknown,
  ): Promise<Version | SetResult<V>> {
    if (this.#storedRegion !== undefined && fourth === undefined)
      return this.#storedRegion.set(key, value, options) as Promise<Version | SetResult<V>>
    return write(this.#calls, 'set', key, fourth === undefined ? options : undefined, (checkedOptions) => {
      if (fourth !== undefined) refuseArguments('set', [options, fourth, fifth, sixth])
      const { core, region, defaults } = this.#calls
      return setMutation(core, region, key, value, checkedOptions, defaults)
    }) as Promise<Version | SetResult<V>>
  }

  update(
    key: string,
    change: (value: V | undefined, context: UpdateContext) => V,
    options?: UpdateOptions,
  ): Promise<V>
  update(
    key: string,
    change: (value: V | undefined, context: UpdateContext) => V | undefined,
    options?: UpdateOptions,
  ): Promise<V | undefined>
  update<T>(
    key: string,
    change: (value: T | undefined, context: UpdateContext) => T,
    options?: UpdateOptions,
  ): Promise<T>
  update<T>(
    key: string,
    change: (value: T | undefined, context: UpdateContext) => T | undefined,
    options?: UpdateOptions,
  ): Promise<T | undefined>
  update(
    key: string,
    change: (value: never, context: UpdateContext) => unknown,
    options?: UpdateOptions,
  ): Promise<unknown> {
    return update(this.#calls, key, change as Change, options, this.#storedRegion !== undefined)
  }

  delete(key: string, options?: DeleteOptions): Promise<boolean> {
    if (this.#storedRegion !== undefined) return this.#storedRegion.delete(key, options)
    return write(this.#calls, 'delete', key, options, (checkedOptions) => {
      const mutation = new StorelessDeleteMutation(this.#calls.region, checkedOptions, this.#calls.defaults)
      mutation.setCondition(checkedOptions?.when)
      mutation.setMode(checkedOptions?.mode)
      return checkedOptions?.when === undefined
        ? repeatIfFailed(this.#calls, mutation, checkedOptions)
        : mutation
    }) as Promise<boolean>
  }

  expire(key: string, ttl: Duration, options?: WriteOptions): Promise<boolean> {
    return write(this.#calls, 'expire', key, options, (checkedOptions) => {
      const mutation = new Mutation(Opcode.expire, checkedOptions, this.#calls.defaults)
      mutation.setTtl(parseTtlMs(ttl))
      return mutation
    }) as Promise<boolean>
  }

  touch(key: string, options?: WriteOptions): Promise<boolean> {
    const calls = this.#calls
    return write(
      calls,
      'touch',
      key,
      options,
      (checkedOptions) => new Mutation(Opcode.touch, checkedOptions, calls.defaults),
    ) as Promise<boolean>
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
    return this.#addToCounter('increment', key, by, options)
  }

  decrement(key: string, by = 1, options?: IncrementOptions): Promise<number> {
    return this.#addToCounter('decrement', key, by, options)
  }

  count(key: string, by?: number, options?: CountOptions & { readonly when?: never }): Promise<Count>
  count(key: string, by: number | undefined, options: CountOptions): Promise<Count | undefined>
  async count(key: string, by = 1, options?: CountOptions): Promise<Count | undefined> {
    const answer = await write(
      this.#calls,
      'count',
      key,
      options,
      (checkedOptions) => new CountMutation(by, checkedOptions, this.#calls.defaults),
    )
    return (answer as Answer).value as Count | undefined
  }

  rateLimit(key: string, options: RateLimitOptions): Promise<RateLimitResult> {
    return rateLimit(this.#calls, key, options)
  }

  // biome-ignore lint/complexity/noUselessTypeConstraint: the signature is that of `Cache`
  getOrSet<Stored extends unknown = V, T extends Stored | undefined = Stored>(
    key: string,
    load: Loader<T, Stored>,
    options?: GetOrSetOptions<T>,
  ): Promise<T> {
    const guard = this.#storedRegion?.reads.loadGuard
    return getOrSet(this.#calls, key, load as Loader<unknown>, options, guard) as Promise<T>
  }

  getOrSetMany<T = V>(
    keys: Iterable<string>,
    load: LoaderOfMany<T & V>,
    options?: GetOrSetOptions<T>,
  ): Promise<(T | undefined)[]> {
    const guard = this.#storedRegion?.reads.loadGuard
    return getOrSetMany(this.#calls, keys, load as LoaderOfMany<unknown>, options, guard) as Promise<
      (T | undefined)[]
    >
  }

  wrap<A extends readonly unknown[], T>(
    load: (...args: A) => (T & (V | undefined)) | Promise<T & (V | undefined)>,
    options: WrapOptions<A, T>,
  ): (...args: A) => Promise<T> {
    return wrap<A, T>(this, load, options)
  }

  mget(keys: Iterable<string>, options?: ReadOptions): Promise<(V | undefined)[]>
  mget<T>(keys: Iterable<string>, options?: ReadOptions): Promise<(T | undefined)[]>
  mget(keys: Iterable<string>, options?: ReadOptions): Promise<unknown[]> {
    return this.#storedRegion?.reads.mget(keys, options) ?? getMany(this.#calls, keys, options)
  }

  mset(
    entries: Readonly<Record<string, V>> | Iterable<readonly [string, V, SetOptions?]>,
    options?: SetOptions & { readonly when?: never },
  ): Promise<Map<string, Version>> {
    if (this.#storedRegion !== undefined) return this.#storedRegion.mset(entries, options)
    return this.#calls.enterSteps('mset', undefined, options, (checkedOptions) =>
      setMany(this.#calls, entries, checkedOptions),
    )
  }

  mdelete(keys: Iterable<string> | AsyncIterable<string>, options?: WriteOptions): Promise<number> {
    const { removals } = this.#core
    if (this.#storedRegion !== undefined) return removals.track(this.#storedRegion.mdelete(keys, options))
    return this.#calls.enterSteps('mdelete', undefined, options, (checkedOptions) =>
      removals.track(deleteMany(this.#calls, keys, checkedOptions)),
    )
  }

  evict(key: string, options?: WriteOptions): Promise<boolean> {
    if (this.#storedRegion !== undefined) return this.#storedRegion.evict(key, options)
    return write(this.#calls, 'evict', key, options, (checkedOptions) =>
      repeatIfFailed(this.#calls, new DeleteMutation(checkedOptions, this.#calls.defaults), checkedOptions),
    ) as Promise<boolean>
  }

  flush(): Promise<void> {
    return this.#calls.enterSteps('flush', undefined, undefined, async () => this.#storedRegion?.flush())
  }

  batch(): Batch<V> {
    return new Batch<V>(this, { calls: this.#calls, canonicalKey: this.#storedRegion?.canonicalKey })
  }

  atomic(): Atomic<V> {
    return new Atomic(this.#calls)
  }

  scan(pattern = '*', options?: ScanOptions): Scan {
    return scan(this.#calls, pattern, options)
  }

  keys(pattern = '*', options?: ScanOptions): Promise<string[]> {
    return this.#calls.enterSteps('keys', undefined, options, (checkedOptions) =>
      allKeys(this.#calls, pattern, checkedOptions),
    )
  }

  invalidateTags(tags: string | readonly string[], options?: InvalidateTagsOptions): Promise<void> {
    return this.#calls.enterSteps('invalidateTags', undefined, options, (checkedOptions) =>
      invalidateTags(this.#calls, tags, checkedOptions),
    )
  }

  invalidate(strategy: string, ...args: readonly unknown[]): Promise<void> {
    return invalidate(this.#calls, strategy, args)
  }

  registerInvalidationStrategy(name: string, strategy: InvalidationStrategy): void {
    registerStrategy(this.#calls, name, strategy)
  }

  clear(options?: WriteOptions): Promise<number> {
    return this.#calls.enterSteps('clear', undefined, options, (checkedOptions) =>
      clearRegion(this.#calls, checkedOptions),
    )
  }

  reencrypt(options?: ReencryptOptions): Promise<ReencryptProgress> {
    return this.#calls.enterSteps('reencrypt', undefined, options, (checkedOptions) =>
      reencrypt(this.#calls, checkedOptions),
    )
  }

  removeOldVersions(options?: RemoveOldVersionsOptions): Promise<OldVersions> {
    return this.#calls.enterSteps('removeOldVersions', undefined, options, (checkedOptions) =>
      removeOldVersions(this.#calls, checkedOptions),
    )
  }

  generateKey<Name extends string>(name: Name, ...args: KeyArguments<Name>): string {
    return generateKey(this.#core, name, args)
  }

  registerKeyPattern<Parts extends string[]>(
    name: string,
    pattern: (...parts: Parts) => string,
  ): KeyBuilder<Parts> {
    return registerKeyPattern(this.#core, name, pattern)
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

  region<T = V>(name: string, options: RegionOptions<T> & Partial<StoreOptions<T>> = {}): StoredCache<T> {
    checkRegionOptions(name, options)
    const core = this.#core
    const region = this.#calls.region.forRegion(name, formatOf(core, options))
    const settings = storeSettings(options)
    if (settings === undefined) return new CacheClient<T>(core, region)
    const storedRegion = new StoredRegion(core, region, options, settings)
    return new CacheClient<T>(core, storedRegion.handle, storedRegion)
  }

  stats(options?: CallOptions): Promise<Stats> {
    return this.#calls.enterSteps('stats', undefined, options, (checkedOptions) =>
      regionStats(this.#calls, checkedOptions),
    )
  }

  get regionName(): string {
    return this.#calls.region.name
  }

  get status(): ConnectionState {
    return this.#core.status.state
  }

  on(event: ConnectionEvent | 'newCluster', listener: () => void): () => void
  on(event: 'loaderError', listener: (failure: LoaderError) => void): () => void
  on(event: 'notStored', listener: (what: NotStored) => void): () => void
  on(event: 'mismatch', listener: (what: Mismatch) => void): () => void
  on(event: 'storeError', listener: (failure: StoreError) => void): () => void
  on(event: 'removalLost', listener: (what: LostRemoval) => void): () => void
  on(event: 'tokenError', listener: (error: unknown) => void): () => void
  on(event: 'invalidation', listener: (what: Invalidation) => void): () => void
  on<E extends keyof EventDetails>(event: E, listener: (detail: EventDetails[E]) => void): () => void {
    return this.#core.status.on(event, listener)
  }

  async close(options?: CloseOptions): Promise<void> {
    if (!isSignalName(options)) refuseUnknown(options, ['drain', 'timeout'], 'close')
    checkFlag(options?.drain, 'drain')
    if (options?.drain === true) return this.#core.drain(options.timeout)
    return this.#core.close(
      options?.timeout === undefined ? undefined : parseDurationMs(options.timeout, 'timeout'),
    )
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** The region's handle, exposed for `synchronizer`. */
  get handle(): RegionHandle {
    return this.#calls.region
  }

  /** The state that all regions share, exposed for `partitioner`, `synchronizer` and the proxy. */
  get core(): ClientCore {
    return this.#core
  }

  /** The client's current metrics, which applications read through `clientMetrics`. */
  get metrics(): ClientMetrics {
    return this.#core.meter.read(this.#core.near)
  }

  /** For tools: the locks of this region. */
  get locks(): LockInspector {
    return new LockInspector(this.#calls)
  }

  /** For integrations: the option `keyPrefix` of `connect`. */
  get keyPrefix(): string {
    return this.#calls.region.prefix
  }

  /** For tools, on a region that was opened without a store: evicts the keys, and returns how many had an entry. */
  evictMany(keys: readonly string[], options?: WriteOptions): Promise<number> {
    return this.#calls.enterSteps('mdelete', undefined, options, (checkedOptions) =>
      evictMany(this.#calls, keys, checkedOptions),
    )
  }

  /** For tools: the writes of this region that its database does not have yet. */
  get pendingWrites(): StoreInspector {
    return new StoreInspector(this.#calls)
  }

  /** Returns a reader for the node with this id, whether or not that node is the primary. Tests and tools use it. */
  inspect(nodeId: string): NodeInspector<V> {
    const link = this.#core.router.link(nodeId)
    if (link === undefined) throw invalidArgument(`there is no node ${JSON.stringify(nodeId)}`)
    const readFromNode = (method: 'get' | 'getEntry', key: string, options?: ReadOptions): Promise<unknown> =>
      read(this.#calls, method, key, { read: 'replica', ...options }, link)
    return {
      get: (key, options) => readFromNode('get', key, options) as Promise<V | undefined>,
      getEntry: (key, options) => readFromNode('getEntry', key, options) as Promise<Entry<V> | undefined>,
    }
  }

  #addToCounter(
    method: 'increment' | 'decrement',
    key: string,
    by: number,
    options: IncrementOptions | undefined,
  ): Promise<number> {
    return write(
      this.#calls,
      method,
      key,
      options,
      (checkedOptions) =>
        new IncrementMutation(
          method === 'increment' ? by : -checkCounterStep(by),
          checkedOptions,
          this.#calls.defaults,
        ),
    ) as Promise<number>
  }
}

/** Reads what one node holds. */
export interface NodeInspector<V> {
  get(key: string, options?: ReadOptions): Promise<V | undefined>
  getEntry(key: string, options?: ReadOptions): Promise<Entry<V> | undefined>
}

/**
 * Opens a connected client over the given ports.
 * @throws CacheError UNAVAILABLE, NOT_READY, UNKNOWN_REGION, CONFIGURATION.
 */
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

/**
 * Opens a client that connects in the background, until it succeeds or is closed. Its calls wait for the cluster.
 * @param keys the encryption keys, if `settings.encryption` is set
 */
export function openLazyClient<V>(
  ports: ClientPorts,
  settings: ClientSettings,
  onClose: () => Promise<void> = async () => {},
  keys?: KeyRing,
): CacheClient<V> {
  const region = new RegionHandle(settings.region, settings.keyPrefix, settings.hashesLongKeys)
  const core = new ClientCore(ports, settings, onClose, keys)
  const stopListening = core.status.on('disconnected', () => {
    stopListening()
    if (!core.router.hasTopology && core.status.state === 'disconnected')
      core.status.warnOnce(
        'lazy',
        `ringcache has never connected, so nothing is cached: ${core.router.outageError.message}`,
      )
  })
  core.contactInBackground()
  return new CacheClient<V>(core, region)
}
