/**
 * The options of `connect` and of calls, and their validation.
 *
 * A time to live is a `Duration` of at least 1 ms. `'never'` or `Infinity` stores an entry that does not expire,
 * regardless of the region's default.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { checkType, integerIn, oneOf, refuseUnknown, shown } from '../../kernel/option-checks.ts'
import {
  type Bytes,
  type Duration,
  isTemporalDuration,
  parseBytes,
  parseDurationMs,
} from '../../kernel/units.ts'
import type { Durability, ReadKind } from '../../topology/topology.ts'
import { DurabilityCode, ReadCode, TTL_MS_MAX } from '../../wire/operations.ts'
import type { RetryPolicy } from '../calls/retry.ts'
import type { Serializer } from '../codecs/value-format.ts'
import { checkToken, type TokenSource } from '../connection/credentials.ts'
import { type NearCacheOptions, type NearSettings, resolveNearCache } from '../near-caches/near-options.ts'
import type { AccessControl } from '../operations/entry.ts'
import { type ClientEncryption, type EncryptionOptions, resolveEncryption } from './encryption.ts'
import type { TlsOptions } from './tls-options.ts'

const TIMEOUT_DEFAULT_MS = 2_000
const CONNECT_TIMEOUT_DEFAULT_MS = 5_000
const MAX_PENDING_DEFAULT = 65_536
const MAX_PENDING_LIMIT = 1 << 20
const COMPRESSION_THRESHOLD_BYTES = 1024
/** Longest timeout of a call, in milliseconds. Nodes remember a write's result twice as long, to recognise retries. */
const TIMEOUT_MAX_MS = 30_000

export interface CloseOptions {
  /** Whether `close` first waits for the calls that are in flight. Default false. */
  readonly drain?: boolean
  /** How long `close` waits at most. Default: the client's `timeout`, or 10 s with `drain`. */
  readonly timeout?: Duration
}

/** Options of every call. */
export interface CallOptions {
  /** Time limit of the call, including retries. Default: the client's `timeout` (2 s). At most 30 s. */
  readonly timeout?: Duration
  /** Aborts the call, which rejects with ABORTED, or OUTCOME_UNKNOWN for a write that was already sent. */
  readonly signal?: AbortSignal
}

export interface ReadOptions extends CallOptions {
  /** Which replicas may answer. Default: the client's `read`, else the region's, else `'primary'`. */
  readonly read?: ReadKind
  /**
   * Accepts an expired entry in its grace period, and answers of a node that has lost contact with the cluster. Default
   * false.
   */
  readonly allowStale?: boolean
  /**
   * Additional tags to check. If one of these tags was invalidated after the entry was written, the entry counts as
   * absent, even if it does not carry that tag.
   */
  readonly tags?: string | readonly string[]
  /** The maximum age of an answer from the near cache, up to the client's `maxStaleness`. With 0, the node is asked. */
  readonly maxStaleness?: Duration
}

export interface GetOptions<V> extends ReadOptions {
  /**
   * A value, or a function that returns one, for when there is no entry or the read fails. It is never stored. Invalid
   * and aborted calls still reject.
   */
  readonly fallback?: V | (() => V | Promise<V>)
}

/** With these options a read always has a result. */
export interface FallbackOptions<V> extends GetOptions<V> {
  readonly fallback: V | (() => V | Promise<V>)
}

export interface WriteOptions extends CallOptions {
  /**
   * How many replicas must hold the write before the call resolves. Default: the client's `durability`, else the
   * region's.
   */
  readonly durability?: Durability
  /**
   * The call resolves once at least this many replicas hold the write. It never lowers the region's durability. Rejects
   * with NOT_ENOUGH_REPLICAS while fewer are in sync, and with INVALID_ARGUMENT above the replication factor.
   */
  readonly replication?: number
}

/** Options of calls that store or send a value. */
export interface EncryptionChoice {
  /**
   * Whether the client encrypts the value, which needs a client with keys. The default is true if the client was
   * connected with `encryption`, unless that says `enabled: false`.
   */
  readonly encryption?: boolean
}

export interface PublishOptions extends CallOptions, EncryptionChoice {}

/** A version that a call returned: of the whole entry, or of its value (`Entry.valueVersion`). */
export type VersionCondition = { readonly version: Version } | { readonly valueVersion: Version }

export interface SetOptions extends WriteOptions, EncryptionChoice {
  /**
   * Time to live: milliseconds, a string with a unit, or `'never'`; `Infinity` is the same. Default: the client's
   * `ttl`, else the region's. `undefined` also selects the default, so the result of `ttl()` can be passed as it is.
   */
  readonly ttl?: Duration | undefined
  /**
   * How long the entry stays available after its time to live, for callers that accept a stale one: `getOrSet`, and
   * reads with `allowStale`. Default: not at all.
   */
  readonly grace?: Duration
  /** One tag, or at most 64 of them, of at most 256 bytes each. */
  readonly tags?: string | readonly string[]
  /**
   * Reserves the entry for callers with one of these roles. Callers with the role `admin` may always use it. Each `set`
   * replaces the reservation. The cluster must have authentication enabled.
   */
  readonly accessControl?: AccessControl | undefined
  /**
   * Stores the value only if the key is absent, is present, or has exactly this version. Unlike `version`,
   * `valueVersion` still matches after a change of the time to live.
   */
  readonly when?: 'absent' | 'present' | VersionCondition
}

export interface DeleteOptions extends WriteOptions {
  /** `'stale'` keeps the entry for its grace period, for callers that accept a stale one. Default `'delete'`. */
  readonly mode?: 'delete' | 'stale'
  readonly when?: VersionCondition
}

export interface GetAndTouchOptions extends WriteOptions {
  /**
   * The new time to live, counted from now; `'never'` removes the expiry. The default is the same as for `touch`: the
   * time to live that the entry was last given, or that of the region if the entry has none.
   */
  readonly ttl?: Duration | undefined
}

export interface IncrementOptions extends WriteOptions {
  /** Starting value of a counter that does not exist. Default 0. */
  readonly initial?: number
  /**
   * Time to live of a new counter; an existing one keeps its expiry. Default: the client's `ttl`, else the region's.
   */
  readonly ttl?: Duration
}

export interface CountOptions extends IncrementOptions {
  /** Changes the counter only if there is one; otherwise `count` returns `undefined`. */
  readonly when?: 'present'
  /** A negative step does not take the counter below this value. A counter that is already lower is not raised. */
  readonly min?: number
  /** Whether the time to live of an existing counter begins again, with `ttl` if that is given. Default false. */
  readonly restartTtl?: boolean
}

export interface ScanOptions extends CallOptions {
  /** Approximate number of keys per request, 1 to 10,000. Default 500. */
  readonly batchSize?: number
  /** The `cursor` of an earlier scan of this region, to continue from there. */
  readonly cursor?: string
}

export interface ConnectOptions {
  /**
   * Addresses of nodes, `host:port`. One is enough; the client discovers the others. Behind port mappings, give one for
   * each node.
   */
  readonly nodes?: readonly string[]
  /** The region that the client uses. Default `default`. */
  readonly region?: string
  /** Prepended to every key. Default: none. */
  readonly keyPrefix?: string
  /**
   * Keys of more than 1,024 bytes, prefix included: `'refuse'` (default) ends the call with KEY_TOO_LARGE, `'hash'`
   * stores them as their first 200 bytes, `~` and their SHA-256.
   */
  readonly longKeys?: 'refuse' | 'hash'
  /** The time to live of entries that are written without one. Default: the region's. */
  readonly ttl?: Duration
  /** How many replicas must hold a write before the call resolves. Default: the region's. */
  readonly durability?: Durability
  /** Which replicas may answer a read. Default: the region's. */
  readonly read?: ReadKind
  /** Time limit of each call, including retries. Default 2 s, at most 30 s. */
  readonly timeout?: Duration
  /** Time limit of `connect`. Default 5 s. */
  readonly connectTimeout?: Duration
  /**
   * What the client does when its cluster is gone and a new one of the same name answers at one of `nodes`: `'adopt'`
   * (default) continues with the new cluster, `'refuse'` ends calls with WRONG_CLUSTER.
   */
  readonly newCluster?: 'adopt' | 'refuse'
  /** Replaces the default retry policy. It is called only for operations that are safe to repeat. */
  readonly retry?: RetryPolicy
  /** The limit on pending operations, beyond which calls reject with OVERLOADED. Default 65,536, at most 1,048,576. */
  readonly maxPending?: number
  /** The format of stored values. Default `'msgpack'`. */
  readonly serializer?: 'msgpack' | 'json' | Serializer
  /**
   * Compresses values of at least `threshold` bytes (default 1 KiB) with LZ4 if that makes them smaller. Default: on;
   * `false` or `enabled: false` disables it.
   */
  readonly compression?:
    | boolean
    | { readonly enabled?: boolean; readonly algorithm?: 'lz4'; readonly threshold?: Bytes }
  /**
   * Protects a database that is down: after `failures` failed loads of `getOrSet` in a row, loaders are not called for
   * `retryAfter` (default 1 s). Default: off.
   */
  readonly circuitBreaker?: { readonly failures: number; readonly retryAfter?: Duration }
  /**
   * Caches values in the memory of this process, and has the nodes report their changes. Hits need no network, and are
   * at most `maxStaleness` old. `'hot'` caches only the keys that nodes find hot. Default: off.
   */
  readonly nearCache?: boolean | 'hot' | NearCacheOptions
  /**
   * Encrypts values in this process (docs/guide/security.md): nodes, disks and backups hold no value in clear. `true`
   * takes the keys from the environment variable RINGCACHE_ENCRYPTION_KEYS. Default: off.
   */
  readonly encryption?: boolean | EncryptionOptions
  /**
   * The client's credentials: a token, or a function that returns one. The function is called again before its last
   * token expires. Default: the environment variable RINGCACHE_TOKEN, or the file that RINGCACHE_TOKEN_FILE names.
   */
  readonly auth?: { readonly token: TokenSource }
  /**
   * Encrypts all connections, and checks the certificates of the nodes. `true`: with the files in the environment
   * variables RINGCACHE_CA, RINGCACHE_CERT and RINGCACHE_KEY, or the authorities that Node.js trusts. Default: true if
   * one of these variables is set.
   */
  readonly tls?: boolean | TlsOptions
  /** The client's name, shown to operators. Longer names are cut to 32 characters. */
  readonly name?: string
}

/** Validated ConnectOptions with all defaults. */
export interface ClientSettings {
  readonly nodes: readonly string[]
  readonly region: string
  readonly keyPrefix: string
  readonly hashesLongKeys: boolean
  /** The default time to live. It is −1 if the region's default applies, and 0 for no expiry. */
  readonly ttlMs: number
  readonly durability: number
  readonly readKind: number
  readonly timeoutMs: number
  readonly connectTimeoutMs: number
  readonly adoptsNewCluster: boolean
  readonly retry: RetryPolicy | undefined
  readonly maxPending: number
  readonly serializer: 'msgpack' | 'json' | Serializer
  readonly compressFromBytes: number
  readonly breaker: { readonly failures: number; readonly retryAfterMs: number } | undefined
  readonly near: NearSettings | undefined
  readonly encryption: ClientEncryption | undefined
  /** The authentication token or its provider. It is the empty string if none was given. */
  readonly token: TokenSource
  readonly name: string
}

export const CONNECT_OPTIONS: readonly (keyof ConnectOptions)[] = [
  'nodes',
  'region',
  'keyPrefix',
  'longKeys',
  'ttl',
  'durability',
  'read',
  'timeout',
  'connectTimeout',
  'newCluster',
  'retry',
  'maxPending',
  'serializer',
  'compression',
  'circuitBreaker',
  'nearCache',
  'encryption',
  'auth',
  'tls',
  'name',
]

/** @throws CacheError INVALID_ARGUMENT naming the option. */
export function resolveSettings(options: ConnectOptions): ClientSettings {
  refuseUnknown(options, CONNECT_OPTIONS, 'connect')
  const nodes = options.nodes ?? []
  if (!Array.isArray(nodes))
    throw invalidArgument("nodes must be an array of addresses, such as ['127.0.0.1:7401']")
  for (const name of ['region', 'keyPrefix', 'name'] as const)
    if (options[name] !== undefined) checkType(options[name], name, 'string')
  if (options.retry !== undefined && typeof options.retry !== 'function')
    throw invalidArgument('retry must be a function (attempt, error) => delay in milliseconds, or false')
  checkSerializer(options.serializer)
  for (const address of nodes) {
    if (typeof address !== 'string' || !/^.+:\d{1,5}$/.test(address)) {
      throw invalidArgument(`nodes holds ${JSON.stringify(address)}; give addresses as 'host:port'`)
    }
  }
  return {
    nodes,
    region: options.region ?? 'default',
    keyPrefix: options.keyPrefix ?? '',
    hashesLongKeys: oneOf(options.longKeys ?? 'refuse', 'longKeys', ['refuse', 'hash']) === 'hash',
    ttlMs: options.ttl === undefined ? -1 : parseTtlMs(options.ttl),
    durability: durabilityCode(options.durability),
    readKind: readCode(options.read),
    timeoutMs: options.timeout === undefined ? TIMEOUT_DEFAULT_MS : parseTimeoutMs(options.timeout),
    connectTimeoutMs: parsePositiveMs(options.connectTimeout ?? CONNECT_TIMEOUT_DEFAULT_MS, 'connectTimeout'),
    adoptsNewCluster: oneOf(options.newCluster ?? 'adopt', 'newCluster', ['adopt', 'refuse']) === 'adopt',
    retry: options.retry,
    maxPending: integerIn(options.maxPending ?? MAX_PENDING_DEFAULT, 'maxPending', 1, MAX_PENDING_LIMIT),
    serializer: options.serializer ?? 'msgpack',
    compressFromBytes: compressionThreshold(options.compression),
    breaker: breakerSettings(options.circuitBreaker),
    near: nearSettings(options),
    encryption: resolveEncryption(options.encryption),
    token: tokenSource(options.auth),
    name: (options.name ?? '').slice(0, 32),
  }
}

/** Returns a time to live in milliseconds; 0 means no expiry. @throws CacheError INVALID_ARGUMENT. */
export function parseTtlMs(ttl: Duration): number {
  // `ttl()` returns Infinity for an entry without expiry.
  if (ttl === 'never' || ttl === Number.POSITIVE_INFINITY) return 0
  const ms = parseDurationMs(checkDuration(ttl, 'ttl'), 'ttl')
  if (ms < 1) throw invalidArgument(`ttl is ${JSON.stringify(ttl)}; give at least 1 millisecond, or 'never'`)
  if (ms > TTL_MS_MAX)
    throw invalidArgument(`ttl is ${JSON.stringify(ttl)}; give at most 100 years, or 'never'`)
  return Math.round(ms)
}

/** @throws CacheError INVALID_ARGUMENT. */
export function parseGraceMs(grace: Duration): number {
  const ms = parseDurationMs(checkDuration(grace, 'grace'), 'grace')
  if (ms < 0 || ms > TTL_MS_MAX)
    throw invalidArgument(`grace is ${JSON.stringify(grace)}; give 0 to 100 years`)
  return Math.round(ms)
}

/** Parses a period between 1 ms and 100 years into whole milliseconds. @throws CacheError INVALID_ARGUMENT. */
export function parseSpanMs(span: Duration, optionName: string): number {
  const ms = Math.ceil(parsePositiveMs(span, optionName))
  if (ms > TTL_MS_MAX)
    throw invalidArgument(`${optionName} is ${JSON.stringify(span)}; give at most 100 years`)
  return ms
}

/** @throws CacheError INVALID_ARGUMENT. */
export function parseTimeoutMs(timeout: Duration): number {
  const ms = parsePositiveMs(timeout, 'timeout')
  if (ms > TIMEOUT_MAX_MS)
    throw invalidArgument(`timeout is ${JSON.stringify(timeout)}; give at most 30 seconds`)
  return ms
}

export function durabilityCode(durability: Durability | undefined): number {
  if (durability === undefined) return DurabilityCode.region
  const code = Object.hasOwn(DurabilityCode, durability) ? DurabilityCode[durability] : undefined
  if (code === undefined)
    throw invalidArgument(`durability is ${shown(durability)}; give 'one', 'quorum' or 'all'`)
  return code
}

export function readCode(read: ReadKind | undefined): number {
  if (read === undefined) return ReadCode.region
  const code = Object.hasOwn(ReadCode, read) ? ReadCode[read] : undefined
  if (code === undefined) {
    throw invalidArgument(
      `read is ${shown(read)}; give 'primary', 'replica', 'nearest', 'majority' or 'linearizable'`,
    )
  }
  return code
}

export function checkSerializer(serializer: ConnectOptions['serializer']): void {
  if (serializer === undefined || serializer === 'msgpack' || serializer === 'json') return
  if (
    typeof serializer === 'object' &&
    serializer !== null &&
    typeof serializer.encode === 'function' &&
    typeof serializer.decode === 'function'
  )
    return
  throw invalidArgument(
    "serializer must be 'msgpack', 'json', or an object with encode(value) and decode(bytes)",
  )
}

function tokenSource(auth: ConnectOptions['auth']): TokenSource {
  if (auth === undefined) return ''
  const source: unknown = auth?.token
  try {
    if (typeof source !== 'function') checkToken(source, 'auth.token')
  } catch (error) {
    throw invalidArgument(`${(error as Error).message}: give a token, or a function that returns one`)
  }
  refuseUnknown(auth, ['token'], 'auth')
  return auth.token
}

function nearSettings({ nearCache, read }: ConnectOptions): NearSettings | undefined {
  const near = resolveNearCache(nearCache)
  if (near !== undefined && (read === 'linearizable' || read === 'majority'))
    throw invalidArgument(
      `a near cache may answer with older values, which read: '${read}' forbids: leave one of them out, or give \`read\` for the calls that need it`,
    )
  return near
}

function breakerSettings(breaker: ConnectOptions['circuitBreaker']): ClientSettings['breaker'] {
  if (breaker === undefined) return undefined
  const failures: unknown = breaker?.failures
  if (!Number.isSafeInteger(failures) || (failures as number) < 1)
    throw invalidArgument(
      "circuitBreaker must be { failures, retryAfter }, such as { failures: 20, retryAfter: '1s' }",
    )
  refuseUnknown(breaker, ['failures', 'retryAfter'], 'circuitBreaker')
  return {
    failures: failures as number,
    retryAfterMs: parsePositiveMs(breaker.retryAfter ?? 1000, 'circuitBreaker.retryAfter'),
  }
}

function compressionThreshold(compression: ConnectOptions['compression'] = true): number {
  const options = typeof compression === 'boolean' ? { enabled: compression } : compression
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalidArgument("compression must be true, false or options, such as { threshold: '4kb' }")
  const { enabled = true, algorithm = 'lz4', threshold } = options
  if (algorithm !== 'lz4')
    throw invalidArgument(`compression.algorithm is ${JSON.stringify(algorithm)}; only 'lz4' is supported`)
  refuseUnknown(options, ['enabled', 'algorithm', 'threshold'], 'compression')
  checkType(enabled, 'compression.enabled', 'boolean')
  const bytes = parseBytes(threshold ?? COMPRESSION_THRESHOLD_BYTES, 'compression.threshold')
  return enabled === false ? Number.POSITIVE_INFINITY : bytes
}

/**
 * Validates the initial value or the step of a counter, and returns it.
 * @throws CacheError INVALID_ARGUMENT if it is not finite, or is an integer that a double can't hold exactly.
 */
export function checkCounterStep(step: number): number {
  if (typeof step !== 'number' || !Number.isFinite(step))
    throw invalidArgument(
      typeof step === 'object' && step !== null
        ? 'a counter changes by a number; options follow it: increment(key, 1, { … })'
        : 'a counter starts from and changes by finite numbers only',
    )
  if (Number.isInteger(step) && !Number.isSafeInteger(step))
    throw invalidArgument(`a counter is exact up to ${Number.MAX_SAFE_INTEGER}; ${step} is beyond`)
  return step
}

/** Refuses wrong types early, because later error messages use `JSON.stringify`, which throws on a BigInt. */
function checkDuration(value: Duration, optionName: string): Duration {
  if (value === null || typeof value === 'number' || typeof value === 'string' || isTemporalDuration(value))
    return value
  throw invalidArgument(
    `${optionName} is of type ${typeof value}; give milliseconds as a number, or a string such as '30s'`,
  )
}

function parsePositiveMs(value: Duration, optionName: string): number {
  if (value === Number.POSITIVE_INFINITY)
    throw invalidArgument(`${optionName} is Infinity; give a limit, such as '10s'`)
  const ms = parseDurationMs(checkDuration(value, optionName), optionName)
  if (ms < 1) throw invalidArgument(`${optionName} is ${JSON.stringify(value)}; give at least 1 millisecond`)
  return ms
}
