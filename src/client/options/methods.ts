/**
 * The methods of `Cache` and the options that each takes. The compiler checks every list against the interface of its
 * options. Options that many methods share are declared in client-options.ts.
 */

import type { CacheError } from '../../kernel/errors.ts'
import type { AllOf } from '../../kernel/option-checks.ts'
import type { Duration } from '../../kernel/units.ts'
import type { GetOrSetOptions, LoadedOptions } from '../loading/load-options.ts'
import type {
  CallOptions,
  CountOptions,
  DeleteOptions,
  GetAndTouchOptions,
  GetOptions,
  IncrementOptions,
  PublishOptions,
  ReadOptions,
  ScanOptions,
  SetOptions,
  WriteOptions,
} from './client-options.ts'

export interface RateLimitOptions extends WriteOptions {
  /** The total cost that is allowed per window, as an integer of at least 1. */
  readonly limit: number
  /** The length of the window, such as `'1m'`. A number is milliseconds, and must be a multiple of 1,000. */
  readonly window: Duration
  /**
   * How much of the limit this call consumes. Default 1. A cost of 0 changes nothing, and asks whether a call of cost 1
   * would be allowed.
   */
  readonly cost?: number
  /**
   * With `'fixed'` (default), the first call begins a window. With `'sliding'`, no period as long as the window allows
   * more than `limit`. `'token-bucket'` allows a burst of `limit`, and refills evenly by `limit` per window.
   */
  readonly algorithm?: 'fixed' | 'sliding' | 'token-bucket'
  /**
   * After a call exceeds the limit, all calls are refused for this time. By default there is no additional block. A
   * number must be a multiple of 1,000.
   */
  readonly blockFor?: Duration
  /** What happens if the cluster cannot decide in time. Default `'throw'`. */
  readonly whenUnavailable?: 'allow' | 'deny' | 'throw'
}

export interface UpdateOptions extends Omit<SetOptions, 'when'> {
  /**
   * A new time to live, counted from now. By default an existing entry keeps its expiry, and a new one gets the client's
   * `ttl`, else the region's. `grace`, `tags` and `accessControl` are kept in the same way unless they are given.
   */
  readonly ttl?: Duration | undefined
}

export interface InvalidateTagsOptions extends CallOptions {
  /**
   * `'delete'` (default): the entries are gone. `'stale'`: they stay available for their grace period, to callers that
   * accept stale entries.
   */
  readonly mode?: 'delete' | 'stale'
  /** With `mode: 'stale'`, the longest time that the entries stay available. Default: their whole grace period. */
  readonly expireAfter?: Duration
}

export interface TryLockOptions extends CallOptions {
  /**
   * The lock ends by itself after this time, unless it is extended. Default 10 s, at most 30 s. A number is
   * milliseconds, and must be a multiple of 1,000.
   */
  readonly ttl?: Duration
}

export interface LockOptions extends TryLockOptions {
  /** How long to wait while others hold the lock. Default 10 s. The cluster then has a further `timeout` to answer. */
  readonly waitTimeout?: Duration
}

export interface WithLockOptions extends LockOptions {
  /** The lock is no longer extended after this time. Default: no limit. */
  readonly maxHold?: Duration
}

export interface SubscribeOptions extends CallOptions {
  /** Time limit for the subscription to become live. Default: the client's `timeout` (2 s). At most 30 s. */
  readonly timeout?: Duration
  /** Closes the subscription, or gives it up if it is not live yet. */
  readonly signal?: AbortSignal
  /**
   * Called when messages were dropped or may have been lost, so that the application can reload its state. It is called
   * once for a run of dropped messages, and when delivery resumes after a gap. If a `for await` loop still has older
   * messages to read, it is called again when the loop reaches the gap.
   */
  readonly onMissed?: () => void
}

export interface WatchOptions extends CallOptions {
  /** Time limit for the watch to become live. Default: the client's `timeout` (2 s). At most 30 s. */
  readonly timeout?: Duration
  /** Closes the watch, or gives it up if it is not live yet. */
  readonly signal?: AbortSignal
  /** The `cursor` of an earlier change or watch: starts with what came after it. Default: starts now. */
  readonly from?: string
}

/** `timeout` limits each read and write, not the whole call. */
export interface ReencryptOptions extends CallOptions {
  /** Only keys that match this glob pattern. Default `'*'`. */
  readonly pattern?: string
  /** Also encrypts values that are stored in clear, except counters and rate limits. Default false. */
  readonly encryptPlain?: boolean
  /** The maximum number of entries per second, at least 1. Default 5,000. */
  readonly rate?: number
  /** The `cursor` from the progress of an earlier call, to continue from there. */
  readonly cursor?: string
  /** Called about once per second, and at the end, also before an error. */
  readonly onProgress?: (progress: ReencryptProgress) => void
}

export interface ReencryptProgress {
  /**
   * All entries that were visited. This includes entries that needed no work, because they already used the current
   * master key or no longer existed.
   */
  readonly scanned: number
  readonly reencrypted: number
  /** Entries that stay unencrypted. */
  readonly plain: number
  /** Entries that stay as they are because of an error. They may still need an old key. */
  readonly failed: number
  /** The keys and errors of the first 10 failed entries. */
  readonly failures: readonly { readonly key: string; readonly error: CacheError }[]
  /** The part of the region that is done, 0 to 1. */
  readonly share: number
  /** Estimated time until the end. Undefined at first. */
  readonly remainingMs: number | undefined
  readonly cursor: string
}

/** `timeout` limits each read and write, not the whole call. */
export interface RemoveOldVersionsOptions extends WriteOptions {
  /** Only keys that match this glob pattern. Default `'*'`. */
  readonly pattern?: string
}

type ReadMethod = 'get' | 'getEntry' | 'has' | 'ttl' | 'mget' | 'scan' | 'keys' | 'stats'
/** Methods that refuse mistaken options, where a read would only warn (call-options.ts). Most of them are writes. */
type StrictMethod =
  | 'getOrSet'
  | 'getOrSetMany'
  | 'context.set'
  | 'publish'
  | 'subscribe'
  | 'watch'
  | 'lock'
  | 'tryLock'
  | 'withLock'
  | 'invalidate'
  | 'invalidateTags'
  | 'set'
  | 'update'
  | 'mset'
  | 'an entry of mset'
  | 'delete'
  | 'mdelete'
  | 'evict'
  | 'clear'
  | 'flush'
  | 'reencrypt'
  | 'removeOldVersions'
  | 'expire'
  | 'touch'
  | 'getAndDelete'
  | 'getAndTouch'
  | 'increment'
  | 'decrement'
  | 'count'
  | 'rateLimit'
  | 'batch.execute'
  | 'atomic.execute'
  | 'atomic.set'
  | 'atomic.increment'
  | 'atomic.getAndTouch'
  | 'atomic.count'
  | 'atomic.rateLimit'

/** A method, as errors and warnings name it. */
export type Method = ReadMethod | StrictMethod

/** Builds a set of option names. It compiles only if the list has exactly the options of `O`. */
function optionNamesOf<O>(): <N extends keyof O & string>(names: AllOf<O, N>) => ReadonlySet<N> {
  return (names) => new Set(names)
}

const CALL = optionNamesOf<CallOptions>()(['timeout', 'signal'])
const READ = optionNamesOf<ReadOptions>()([...CALL, 'read', 'allowStale', 'tags', 'maxStaleness'])
const WRITE = optionNamesOf<WriteOptions>()([...CALL, 'durability', 'replication'])
const SCAN = optionNamesOf<ScanOptions>()([...CALL, 'batchSize', 'cursor'])
const ENTRY = optionNamesOf<LoadedOptions>()(['ttl', 'grace', 'tags', 'accessControl', 'encryption'])
const SET = optionNamesOf<SetOptions>()([...WRITE, ...ENTRY, 'when'])
const LOAD = optionNamesOf<GetOrSetOptions>()([
  ...WRITE,
  ...ENTRY,
  'ttlJitter',
  'refreshAhead',
  'earlyExpiration',
  'softTimeout',
  'hardTimeout',
  'cacheTimeout',
  'graceBackoff',
  'negativeTtl',
  'fresh',
  'returnEarly',
  'fallback',
])
const INCREMENT = optionNamesOf<IncrementOptions>()([...WRITE, 'initial', 'ttl'])
const COUNT = ['initial', 'ttl', 'when', 'min', 'restartTtl'] as const
const RATE_LIMIT = ['limit', 'window', 'cost', 'algorithm', 'blockFor'] as const

const READ_METHOD_OPTIONS: Readonly<Record<ReadMethod, ReadonlySet<string>>> = {
  get: optionNamesOf<GetOptions<unknown>>()([...READ, 'fallback']),
  getEntry: READ,
  has: READ,
  ttl: READ,
  mget: READ,
  scan: SCAN,
  keys: SCAN,
  stats: CALL,
}

export const STRICT_METHOD_OPTIONS: Readonly<Record<StrictMethod, ReadonlySet<string>>> = {
  getOrSet: LOAD,
  getOrSetMany: LOAD,
  'context.set': ENTRY,
  publish: optionNamesOf<PublishOptions>()([...CALL, 'encryption']),
  subscribe: optionNamesOf<SubscribeOptions>()([...CALL, 'onMissed']),
  watch: optionNamesOf<WatchOptions>()([...CALL, 'from']),
  lock: optionNamesOf<LockOptions>()([...CALL, 'ttl', 'waitTimeout']),
  tryLock: optionNamesOf<TryLockOptions>()([...CALL, 'ttl']),
  withLock: optionNamesOf<WithLockOptions>()([...CALL, 'ttl', 'waitTimeout', 'maxHold']),
  invalidate: new Set(),
  invalidateTags: optionNamesOf<InvalidateTagsOptions>()([...CALL, 'mode', 'expireAfter']),
  set: SET,
  update: optionNamesOf<UpdateOptions>()([...WRITE, ...ENTRY]),
  mset: SET,
  'an entry of mset': optionNamesOf<Omit<SetOptions, keyof CallOptions>>()([
    'durability',
    'replication',
    ...ENTRY,
    'when',
  ]),
  delete: optionNamesOf<DeleteOptions>()([...WRITE, 'when', 'mode']),
  mdelete: WRITE,
  evict: WRITE,
  clear: WRITE,
  flush: new Set(),
  reencrypt: optionNamesOf<ReencryptOptions>()([
    ...CALL,
    'pattern',
    'encryptPlain',
    'rate',
    'cursor',
    'onProgress',
  ]),
  removeOldVersions: optionNamesOf<RemoveOldVersionsOptions>()([...WRITE, 'pattern']),
  expire: WRITE,
  touch: WRITE,
  getAndDelete: WRITE,
  getAndTouch: optionNamesOf<GetAndTouchOptions>()([...WRITE, 'ttl']),
  increment: INCREMENT,
  decrement: INCREMENT,
  count: optionNamesOf<CountOptions>()([...WRITE, ...COUNT]),
  rateLimit: optionNamesOf<RateLimitOptions>()([...WRITE, ...RATE_LIMIT, 'whenUnavailable']),
  'batch.execute': optionNamesOf<ReadOptions & GetAndTouchOptions>()([
    ...READ,
    'durability',
    'replication',
    'ttl',
  ]),
  'atomic.execute': WRITE,
  'atomic.set': optionNamesOf<Omit<LoadedOptions, 'grace'>>()(['ttl', 'tags', 'accessControl', 'encryption']),
  'atomic.increment': optionNamesOf<Omit<IncrementOptions, keyof WriteOptions>>()(['initial', 'ttl']),
  'atomic.getAndTouch': optionNamesOf<Omit<GetAndTouchOptions, keyof WriteOptions>>()(['ttl']),
  'atomic.count': optionNamesOf<Omit<CountOptions, keyof WriteOptions>>()(COUNT),
  'atomic.rateLimit':
    optionNamesOf<Omit<RateLimitOptions, keyof WriteOptions | 'whenUnavailable'>>()(RATE_LIMIT),
}

export const OPTIONS_BY_METHOD: Readonly<Record<Method, ReadonlySet<string>>> = {
  ...READ_METHOD_OPTIONS,
  ...STRICT_METHOD_OPTIONS,
}

/** Methods that plan their steps from the topology. A client that has none yet waits for it first. */
export const NEEDS_TOPOLOGY: ReadonlySet<Method> = new Set([
  'keys',
  'stats',
  'reencrypt',
  'removeOldVersions',
  'subscribe',
  'watch',
])

/** Methods that can fail halfway. The field `done` of their errors counts the work that was completed. */
export const COUNTS_PROGRESS: ReadonlySet<Method> = new Set(['mdelete', 'clear', 'getOrSetMany'])

/** Methods whose first argument is a key, so that they may be passed to `keys.map`. */
export const SINGLE_KEY_METHODS: ReadonlySet<Method> = new Set([
  'get',
  'getEntry',
  'has',
  'ttl',
  'delete',
  'evict',
  'touch',
  'getAndDelete',
  'getAndTouch',
])
