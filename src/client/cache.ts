/**
 * The interface that applications use. There is one object per region; all regions of a client share its connections.
 */

import type { Version } from '../kernel/ids.ts'
import type { Duration } from '../kernel/units.ts'
import type { SetResult } from './calls/shown-entry.ts'
import type { Mismatch } from './codecs/value-format.ts'
import type {
  ConnectionEvent,
  ConnectionState,
  LoaderError,
  NotStored,
  StoreError,
} from './connection/connection-status.ts'
import type { Stats } from './inspection/stats.ts'
import type { KeyArguments, KeyBuilder } from './keys/key-patterns.ts'
import type { GetOrSetOptions, Loader, LoaderOfMany, WrapOptions } from './loading/load-options.ts'
import type { Lock } from './locks/lock.ts'
import type { ChannelPattern } from './messages/messaging-calls.ts'
import type { MessageHandler, Subscription } from './messages/subscription.ts'
import type { Invalidation } from './near-caches/near-caches.ts'
import type { Atomic } from './operations/atomic.ts'
import type { Batch } from './operations/batch.ts'
import type { Count } from './operations/counters.ts'
import type { Entry } from './operations/entry.ts'
import type {
  CallOptions,
  CloseOptions,
  CountOptions,
  DeleteOptions,
  FallbackOptions,
  GetAndTouchOptions,
  GetOptions,
  IncrementOptions,
  PublishOptions,
  ReadOptions,
  ScanOptions,
  SetOptions,
  WriteOptions,
} from './options/client-options.ts'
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
import type { RegionOptions } from './options/region-options.ts'
import type { RateLimitResult } from './rate-limits/rate-limit.ts'
import type { LostRemoval } from './removals/removal.ts'
import type { InvalidationStrategy } from './searches/invalidation.ts'
import type { Scan } from './searches/scan.ts'
import type { StoreOptions } from './stores/store-options.ts'
import type { OldVersions } from './sweeps/old-versions.ts'
import type { UpdateContext } from './updates/draft.ts'
import type { KeyPattern, Watch } from './watches/watch.ts'

/**
 * One region of a cluster. A missing entry reads as `undefined`; `null` is a value. Every method rejects with a
 * CacheError: `code` says what happened, `outcome` whether anything may have changed.
 */
export interface Cache<V = unknown> extends AsyncDisposable {
  /** Returns the value, or the fallback if there is no entry or the read fails. */
  get<T = V, F = T>(key: string, options: FallbackOptions<F>): Promise<T | F>
  /** Returns the value, or `undefined` if there is no entry. */
  get(key: string, options?: GetOptions<V>): Promise<V | undefined>
  /** Returns the value with the given type, or `undefined`: `cache.get<User>('user:1')`. */
  get<T>(key: string, options?: GetOptions<T>): Promise<T | undefined>
  /** Returns the value with its version, times and tags, or `undefined` if there is no entry. */
  getEntry(key: string, options?: ReadOptions): Promise<Entry<V> | undefined>
  getEntry<T>(key: string, options?: ReadOptions): Promise<Entry<T> | undefined>
  /**
   * Returns the value from the near cache, at once; `undefined` if it is not there, whether or not there is an entry.
   * Asks no node. Needs the option `nearCache` of `connect`.
   */
  peek(key: string): V | undefined
  peek<T>(key: string): T | undefined
  /** Returns whether there is an entry, without transferring its value. */
  has(key: string, options?: ReadOptions): Promise<boolean>
  /**
   * Returns the remaining time to live in milliseconds: `Infinity` if the entry does not expire, `undefined` if there
   * is none.
   */
  ttl(key: string, options?: ReadOptions): Promise<number | undefined>

  /**
   * Returns the value, or loads and stores it. Only one of the processes that use the cluster loads a missing entry;
   * the others wait for its value. Rejects with the loader's own error if there is neither a stale value nor a
   * fallback. The result has the type that the loader returns, which must fit the type of the cache. One type argument,
   * as in `getOrSet<User>(key, load)`, replaces the type of the cache for the result and for `context.previous`. A
   * declared type of the loader's context does so too.
   */
  // biome-ignore lint/complexity/noUselessTypeConstraint: TypeScript cannot match two declarations of this signature without it
  getOrSet<Stored extends unknown = V, T extends Stored | undefined = Stored>(
    key: string,
    load: Loader<T, Stored>,
    options?: GetOrSetOptions<T>,
  ): Promise<T>
  /**
   * Returns the values of many keys, and loads the missing ones with one call of the loader. Values are in the order of
   * the keys, with `undefined` for a key that the loader did not find.
   */
  getOrSetMany<T = V>(
    keys: Iterable<string>,
    load: LoaderOfMany<T & V>,
    options?: GetOrSetOptions<T>,
  ): Promise<(T | undefined)[]>
  /** Returns a function that answers from the cache: `wrap(readUser, { key: (id) => 'user:' + id })`. */
  wrap<A extends readonly unknown[], T>(
    load: (...args: A) => (T & (V | undefined)) | Promise<T & (V | undefined)>,
    options: WrapOptions<A, T>,
  ): (...args: A) => Promise<T>

  /** Stores a value and returns its version. */
  set(key: string, value: V, options?: SetOptions & { readonly when?: never }): Promise<Version>
  /** Stores a value if the condition `when` holds. Otherwise the result contains the current entry. */
  set(key: string, value: V, options: SetOptions): Promise<SetResult<V>>
  /**
   * Replaces the value with what `change` makes of it, and returns the new value. No concurrent change is lost, whichever
   * process makes it. `change` must be synchronous. It may run more than once, but takes effect once. Rejects with the
   * error of `change` if that throws.
   */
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
  /**
   * Deletes the entry and returns whether there was one. With `when`, deletes only that version. If a delete without
   * `when` fails in an outage, it rejects, and the client repeats it as soon as it can.
   */
  delete(key: string, options?: DeleteOptions): Promise<boolean>
  /**
   * Drops the cached copy of a row, so that the next read loads it. The row and a pending write stay as they are. The
   * caller does not need the region's store. In a region without a database, this is the same as `delete`.
   * @returns whether there was a copy
   */
  evict(key: string, options?: WriteOptions): Promise<boolean>
  /**
   * Sets the remaining time to live, counted from now; `'never'` removes the expiry. Returns whether there was an
   * entry.
   */
  expire(key: string, ttl: Duration, options?: WriteOptions): Promise<boolean>
  /** Restarts the entry's time to live. Returns whether there was an entry. */
  touch(key: string, options?: WriteOptions): Promise<boolean>
  /**
   * Deletes the entry and returns its value, or `undefined` if there was none. Of several callers, one gets the value.
   */
  getAndDelete(key: string, options?: WriteOptions): Promise<V | undefined>
  getAndDelete<T>(key: string, options?: WriteOptions): Promise<T | undefined>
  /** Returns the value, or `undefined` if there is none, and restarts the entry's time to live, or sets it to `ttl`. */
  getAndTouch(key: string, options?: GetAndTouchOptions): Promise<V | undefined>
  getAndTouch<T>(key: string, options?: GetAndTouchOptions): Promise<T | undefined>
  /**
   * Adds `by` (default 1) to a counter and returns its new value. Rejects with WRONG_TYPE if the value is not a
   * counter, and with INVALID_ARGUMENT if the sum would be beyond ±(2^53 − 1), where a counter is not exact.
   */
  increment(key: string, by?: number, options?: IncrementOptions): Promise<number>
  /** Subtracts `by` (default 1) from a counter, like `increment` with a negative step. */
  decrement(key: string, by?: number, options?: IncrementOptions): Promise<number>
  /**
   * Adds `by` (default 1) to a counter and returns its value, its remaining time to live, and whether it is new. The
   * options can require an existing counter, or stop a negative step at a minimum.
   */
  count(key: string, by?: number, options?: CountOptions & { readonly when?: never }): Promise<Count>
  count(key: string, by: number | undefined, options: CountOptions): Promise<Count | undefined>
  /**
   * Decides whether a call passes a limit that all processes share:
   * `rateLimit('login:ada', { limit: 5, window: '1m' })`. A refused call consumes nothing.
   */
  rateLimit(key: string, options: RateLimitOptions): Promise<RateLimitResult>

  /**
   * Reads any number of keys. Values are in the order of the keys. Rejects if any key cannot be read. `timeout` applies
   * to each portion of up to 1,024 keys; the same for `mset` and `mdelete`.
   */
  mget(keys: Iterable<string>, options?: ReadOptions): Promise<(V | undefined)[]>
  mget<T>(keys: Iterable<string>, options?: ReadOptions): Promise<(T | undefined)[]>
  /**
   * Stores any number of entries; not atomic. Maps each key to its version. Rejects if any entry was not stored;
   * `results` of the error has the version or the error for each key. The values of a long list are read while the call
   * runs: do not change them before it ends.
   */
  mset(
    entries: Readonly<Record<string, V>> | Iterable<readonly [string, V, SetOptions?]>,
    options?: SetOptions & { readonly when?: never },
  ): Promise<Map<string, Version>>
  /**
   * Deletes any number of keys and returns how many existed; not atomic. Takes a scan, too: `mdelete(scan('user:*'))`.
   * Rejects if any key could not be deleted; `done` of the error is the number of deleted entries.
   */
  mdelete(keys: Iterable<string> | AsyncIterable<string>, options?: WriteOptions): Promise<number>

  /** Collects mixed operations and returns one result for each; not atomic. */
  batch(): Batch<V>
  /**
   * Collects checks and writes that all apply or none. All keys must be in one partition: give them a common `{group}`.
   */
  atomic(): Atomic<V>

  /** Iterates over the keys that match a glob pattern (`* ? [abc] \`), in no particular order. */
  scan(pattern?: string, options?: ScanOptions): Scan
  /** Returns the keys that match, all at once: for many keys use `scan`. */
  keys(pattern?: string, options?: ScanOptions): Promise<string[]>
  /**
   * Invalidates the entries of this region that carry one of the tags. Once it has resolved, no node returns an older
   * entry with one of them. The near cache of another client may do so for a moment, unless the region is coherent.
   * A call may name any number of tags. A `keyPrefix` makes no difference.
   */
  invalidateTags(tags: string | readonly string[], options?: InvalidateTagsOptions): Promise<void>
  /**
   * Deletes entries by a strategy. `'cascade'` deletes a key and all keys below it (`user:1`, `user:1:…`), `'pattern'`
   * the keys that match a glob pattern, and `'tag'` the entries with a tag. You can also register your own strategy.
   */
  invalidate(strategy: 'cascade' | 'pattern', target: string): Promise<void>
  invalidate(strategy: string, ...args: readonly unknown[]): Promise<void>
  /** Registers a strategy for `invalidate`, in all regions of this client. */
  registerInvalidationStrategy(name: string, strategy: InvalidationStrategy): void
  /** Deletes every entry of this region, or those under the client's `keyPrefix`. Returns how many; not atomic. */
  clear(options?: WriteOptions): Promise<number>
  /**
   * Encrypts the stored values of this region with the first of `encryption.keys`, while the application keeps running.
   * Expiry, tags and `valueVersion` do not change. Once the call resolves, no entry that this client can see needs an
   * older key any more. Rejects with INCOMPLETE if entries failed; `report` of the error has the counts.
   */
  reencrypt(options?: ReencryptOptions): Promise<ReencryptProgress>
  /**
   * Rewrites the entries of older versions that `migrate` converts, and deletes the older entries that it does not
   * convert, while the application keeps running. Stale entries are included. Expiry and tags stay. Entries without a
   * version are never deleted. Needs a region with a `version`.
   */
  removeOldVersions(options?: RemoveOldVersionsOptions): Promise<OldVersions>

  /**
   * Builds a key from a named pattern: `generateKey('user', 7)` is `user:7`. In arguments, `% : * ? [ ] \ { }` are
   * percent-encoded. Throws INVALID_ARGUMENT for an unknown pattern or a wrong argument.
   */
  generateKey<Name extends string>(name: Name, ...args: KeyArguments<Name>): string
  /**
   * Registers a pattern for `generateKey`, in all regions of this client, and returns a function that builds its keys.
   * `pattern` receives the encoded arguments, and should put `:` between them.
   */
  registerKeyPattern<Parts extends string[]>(
    name: string,
    pattern: (...parts: Parts) => string,
  ): KeyBuilder<Parts>

  /**
   * Sends a message to the current subscribers of the channel, at most once, and returns the number of
   * subscriptions. Messages from one client to one channel arrive in the order of the calls. There is no order across
   * channels. A message takes at most 4 MiB.
   */
  publish(channel: string, message: unknown, options?: PublishOptions): Promise<number>
  /**
   * Subscribes to a channel, or to all that match `{ pattern }`. Resolves once it is live: what is published from then
   * on arrives. Without a handler, read the messages with `for await`.
   */
  subscribe<T = unknown>(
    name: string | ChannelPattern,
    handler?: MessageHandler<T>,
    options?: SubscribeOptions,
  ): Promise<Subscription<T>>

  /**
   * Reports the changes of one key, or of all keys that match `{ pattern }`, from now on or from the `cursor` of
   * an earlier change. Read the changes with `for await`.
   */
  watch<T = V>(name: string | KeyPattern, options?: WatchOptions): Promise<Watch<T>>

  /**
   * Waits for the lock of this name, which only one client can hold. Rejects with LOCK_TIMEOUT after `waitTimeout`.
   * Locks are separate from entries: a lock and an entry may have the same key.
   * `await using lock = await cache.lock('report')` releases it at the end of the block.
   */
  lock(key: string, options?: LockOptions): Promise<Lock>
  /** Returns the lock, or `undefined` if another client holds it. */
  tryLock(key: string, options?: TryLockOptions): Promise<Lock | undefined>
  /**
   * Acquires the lock, extends it while the function runs, and then releases it. Rejects with LOCK_LOST if the lock was
   * lost before the function had ended.
   */
  withLock<T>(key: string, run: (lock: Lock) => T | Promise<T>, options?: WithLockOptions): Promise<T>

  /** Returns another region with a database behind it: reads load what is missing, and writes reach the `store`. */
  region<T = V>(name: string, options: RegionOptions<T> & StoreOptions<T>): StoredCache<T>
  /**
   * Returns another region that uses the same connections and `keyPrefix`. With a `schema`, the type of its values
   * follows from that. The options apply to the returned object only.
   */
  region<T = V>(name: string, options?: RegionOptions<T>): Cache<T>
  /** Returns the entries, bytes, hits and misses of this region, summed over the nodes that answer. */
  stats(options?: CallOptions): Promise<Stats>
  /** The name of this region. */
  readonly regionName: string
  /** Whether the cluster can be reached; the same for all regions of a client. */
  readonly status: ConnectionState
  /** Calls `listener` when `status` changes to this state. Returns a function that removes the listener. */
  on(event: ConnectionEvent, listener: () => void): () => void
  /** Calls `listener` when the client has adopted a cluster that was created anew. */
  on(event: 'newCluster', listener: () => void): () => void
  /** Calls `listener` when `getOrSet` fails in the background. */
  on(event: 'loaderError', listener: (failure: LoaderError) => void): () => void
  /** Calls `listener` when `getOrSet` has loaded a value and could not store it. */
  on(event: 'notStored', listener: (what: NotStored) => void): () => void
  /** Calls `listener` when a read is a miss because the stored value does not fit a schema or version. */
  on(event: 'mismatch', listener: (what: Mismatch) => void): () => void
  /** Calls `listener` when writes could not be flushed to the store of a region. */
  on(event: 'storeError', listener: (failure: StoreError) => void): () => void
  /** Calls `listener` when a removal that failed in an outage will not be repeated, so that old values may remain. */
  on(event: 'removalLost', listener: (what: LostRemoval) => void): () => void
  /** Calls `listener` with the error when the function `auth.token` fails. */
  on(event: 'tokenError', listener: (error: unknown) => void): () => void
  /** Calls `listener` when entries of the near cache were dropped or replaced. */
  on(event: 'invalidation', listener: (what: Invalidation) => void): () => void
  /**
   * Closes the client with all its regions. It first finishes the removals and releases of locks that were already
   * called, within `timeout`. Other pending calls reject with CLOSED, or OUTCOME_UNKNOWN for writes already sent. With
   * `drain` it waits for them too.
   */
  close(options?: CloseOptions): Promise<void>
}

/**
 * A region with a database behind it. `get`, `getEntry`, `has` and `mget` load missing rows. In a region with `write`,
 * `set`, `mset`, `delete` and `mdelete` change rows; `evict`, `clear` and invalidations drop only cached copies.
 */
export interface StoredCache<V = unknown> extends Cache<V> {
  /**
   * Resolves once the store has every write that was acknowledged before this call, whichever process made it. Rejects
   * if the store fails, or has refused a row that is still pending.
   */
  flush(): Promise<void>
}
