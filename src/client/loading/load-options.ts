/** The options of `getOrSet`, and what its loader gets. */

import { invalidArgument } from '../../kernel/errors.ts'
import { checkFlag } from '../../kernel/option-checks.ts'
import { type Duration, parseDurationMs } from '../../kernel/units.ts'
import { replicationOf } from '../calls/replication.ts'
import type { Entry } from '../operations/entry.ts'
import { durabilityCode, parseGraceMs, parseTtlMs, type SetOptions } from '../options/client-options.ts'
import { shareInternalClass } from '../other-package.ts'

export interface GetOrSetOptions<V = unknown> extends Omit<SetOptions, 'when'> {
  /** Share of the time to live, 0 to 1, by which it is shortened at random, so that entries do not expire together. */
  readonly ttlJitter?: number
  /** Reloads in the background once less than this share of the time to live is left, 0 to 1. */
  readonly refreshAhead?: number
  /**
   * Reloads in the background at a random time before the expiry. Slower loads start earlier. 1 is a good value; a
   * larger one reloads earlier.
   */
  readonly earlyExpiration?: number
  /** Returns the stale entry if the load takes longer. Needs `grace`. Default 500 ms. */
  readonly softTimeout?: Duration
  /** Ends a load that takes longer. Default: no limit for the caller; others start a load of their own after 30 s. */
  readonly hardTimeout?: Duration
  /** How long to wait for the cluster before loading without it. Default 1 s, at most `timeout`. */
  readonly cacheTimeout?: Duration
  /** How long this process uses the stale entry after a failed load, before it tries again. Default 10 s. */
  readonly graceBackoff?: Duration
  /** How long to cache the fact that the loader returned `undefined`. By default it is not cached. */
  readonly negativeTtl?: Duration
  /** Loads even if there is an entry. Default false. */
  readonly fresh?: boolean
  /**
   * Returns as soon as the loader has returned, and stores the value in the background. Later calls of this client see
   * it; other clients may not yet. Default false.
   */
  readonly returnEarly?: boolean
  /** A value, or a function that returns one, for when the load fails and there is no stale entry. Never stored. */
  readonly fallback?: V | (() => V | Promise<V>)
}

/** What a loader gets. */
export interface LoaderContext<V = unknown> {
  readonly key: string
  /** Fires when the result is no longer wanted: pass it to the database. */
  readonly signal: AbortSignal
  /** The stale entry, or the present one if it is being refreshed. */
  readonly previous: Entry<V> | undefined
  /** Stores nothing, and leaves a stale entry as it is: `return context.skip()`. */
  skip(): undefined
  /**
   * Changes how this value is stored. `tags` are added to those of the call. Only calls that have the option `grace`
   * are served a stale value.
   */
  set(options: LoadedOptions): void
}

export type LoadedOptions = Pick<SetOptions, 'ttl' | 'grace' | 'tags' | 'accessControl' | 'encryption'>

/** Loads the value of one key. `Previous` is the type of the value in `context.previous`. */
export type Loader<V, Previous = V> = (context: LoaderContext<Previous>) => V | Promise<V>

/**
 * Loads the values of several keys: in the order of the keys, or as a Map. A missing value is `undefined`. An `Error` in
 * place of a value fails the load of that key.
 */
export type LoaderOfMany<V> = (
  keys: readonly string[],
  context: Pick<LoaderContext, 'signal'>,
) => LoadedMany<V> | Promise<LoadedMany<V>>

type LoadedMany<V> = readonly (V | Error | undefined)[] | ReadonlyMap<string, V | Error | undefined>

/**
 * Returns whether a loader of many keys has returned an error for a key. `Error.isError` finds the errors of other
 * realms, and `instanceof` finds the errors of libraries that only inherit from `Error.prototype`.
 */
export function isKeyFailure(value: unknown): value is Error {
  return value instanceof Error || Error.isError(value)
}

export interface WrapOptions<A extends readonly unknown[], T> extends GetOrSetOptions<T> {
  /** A function that returns the key for the arguments of a call. A function without inputs may have a fixed key. */
  readonly key: ((...args: A) => string) | ([] extends A ? string : never)
}

/**
 * Cache warming passes this class as `fallback`. A failed load then returns an instance instead of throwing, so that it
 * does not fail the other keys of the call.
 */
export class FailedLoad {
  static {
    shareInternalClass(FailedLoad, 'FailedLoad')
  }

  readonly error: unknown

  constructor(error: unknown) {
    this.error = error
  }
}

/** Whether `fallback` is the class `FailedLoad` of either package. `shareClass` marks the prototype itself. */
export function isFailedLoadClass(fallback: unknown): boolean {
  return typeof fallback === 'function' && fallback.prototype instanceof FailedLoad
}

export function valueOfFallback(fallback: unknown): unknown {
  return typeof fallback === 'function' ? (fallback as () => unknown)() : fallback
}

/**
 * The key of an internal read option. Cache warming sets it to a function that adjusts the options with which a missing
 * entry is loaded from the region's backing store.
 */
export const ADJUST_LOAD: unique symbol = Symbol.for('ringcache adjust load')

export interface AdjustedRead {
  readonly [ADJUST_LOAD]?: (options: GetOrSetOptions) => GetOrSetOptions
}

/** How long one client may have the lease to load an entry, unless it has a `hardTimeout`. */
const DEFAULT_LEASE_MS = 30_000
/** The time to live of a loaded value if the call, the client and the region all leave it unset. */
export const DEFAULT_LOAD_TTL_MS = 30_000

export interface LoadSettings {
  readonly options: GetOrSetOptions
  readonly timeoutMs: number
  readonly softTimeoutMs: number
  /** The option `hardTimeout`, or `Infinity` if there is no limit. */
  readonly hardTimeoutMs: number
  /** How long the lease to load lasts at most. */
  readonly leaseMs: number
  readonly cacheTimeoutMs: number
  readonly backoffMs: number
  /** Whether a stale entry may be returned. */
  readonly acceptsStale: boolean
}

/** The settings of calls without options are cached, because such calls are common. */
let defaultSettings: LoadSettings | undefined

/** @throws CacheError INVALID_ARGUMENT that names the option. */
export function loadSettings(options: GetOrSetOptions | undefined, timeoutMs: number): LoadSettings {
  if (options !== undefined) return settingsOf(options, timeoutMs)
  if (defaultSettings?.timeoutMs !== timeoutMs) defaultSettings = settingsOf({}, timeoutMs)
  return defaultSettings
}

/**
 * Wrong tags and roles do not fail the call, because they often come from data. The loaded value is returned, but not
 * stored, and the client warns of that.
 */
function settingsOf(options: GetOrSetOptions, timeoutMs: number): LoadSettings {
  checkFraction(options.ttlJitter, 'ttlJitter')
  checkFraction(options.refreshAhead, 'refreshAhead')
  const beta: unknown = options.earlyExpiration
  if (beta !== undefined && !(typeof beta === 'number' && beta >= 0 && beta < Number.POSITIVE_INFINITY))
    throw invalidArgument(`earlyExpiration is ${String(beta)}; give a number of at least 0, such as 1`)
  // Wrong options are reported at once, not after the load.
  replicationOf(options)
  durabilityCode(options.durability)
  checkFlag(options.fresh, 'fresh')
  checkFlag(options.returnEarly, 'returnEarly')
  if (options.ttl !== undefined) parseTtlMs(options.ttl)
  if (options.negativeTtl !== undefined) parseTtlMs(options.negativeTtl)
  const hardTimeoutMs = positiveMs(options.hardTimeout, 'hardTimeout', Number.POSITIVE_INFINITY)
  return {
    options,
    timeoutMs,
    softTimeoutMs: positiveMs(options.softTimeout, 'softTimeout', 500),
    hardTimeoutMs,
    leaseMs: Number.isFinite(hardTimeoutMs) ? Math.ceil(hardTimeoutMs) : DEFAULT_LEASE_MS,
    cacheTimeoutMs: Math.min(timeoutMs, positiveMs(options.cacheTimeout, 'cacheTimeout', 1000)),
    backoffMs: positiveMs(options.graceBackoff, 'graceBackoff', 10_000),
    acceptsStale: options.fresh !== true && options.grace !== undefined && parseGraceMs(options.grace) > 0,
  }
}

/** Whether the entry is to be refreshed, though it is fresh. @param loadMs the estimated duration of a load */
export function isRefreshDue(
  { createdAt, expiresAt, ttlRemaining }: Entry<unknown>,
  { refreshAhead = 0, earlyExpiration = 0 }: GetOrSetOptions,
  loadMs: number,
  random: number,
): boolean {
  if (expiresAt === undefined || ttlRemaining === undefined) return false
  if (ttlRemaining < refreshAhead * (expiresAt - createdAt)) return true
  // XFetch: Vattani, Chierichetti, Lowenstein, "Optimal Probabilistic Cache Stampede Prevention" (VLDB 2015).
  return earlyExpiration > 0 && -earlyExpiration * loadMs * Math.log(1 - random) >= ttlRemaining
}

function checkFraction(value: unknown, name: string): void {
  if (value !== undefined && !(typeof value === 'number' && value >= 0 && value <= 1))
    throw invalidArgument(`${name} is ${String(value)}; give a fraction from 0 to 1`)
}

function positiveMs(value: Duration | undefined, name: string, defaultMs: number): number {
  if (value === undefined || value === Number.POSITIVE_INFINITY) return value ?? defaultMs
  const ms = parseDurationMs(value, name)
  if (!(ms >= 1)) throw invalidArgument(`${name} is ${JSON.stringify(value)}; give at least 1 millisecond`)
  return ms
}
