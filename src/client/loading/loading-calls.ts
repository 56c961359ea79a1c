/** `getOrSet` and `getOrSetMany` of a region. */

import { CacheError, invalidArgument, throwIfAborted } from '../../kernel/errors.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { untilAborted } from '../calls/signals.ts'
import { checkKey } from '../calls/target.ts'
import type { ClientCore } from '../client-core.ts'
import { keysOf } from '../operations/many-keys.ts'
import { Breaker } from './breaker.ts'
import { CALLER_ERROR_CODES, GetOrSet } from './get-or-set.ts'
import { LoadBatch } from './load-batch.ts'
import {
  type GetOrSetOptions,
  isFailedLoadClass,
  type Loader,
  type LoaderOfMany,
  type LoadSettings,
  loadSettings,
  valueOfFallback,
} from './load-options.ts'
import type { LoadCall } from './load-run.ts'

/** Lets a region with a store decide what counts as a hit of `getOrSet`, and complete a cached value that does not. */
export interface LoadGuard {
  /** The calls whose format reads the cached values. */
  readonly calls: RegionCalls
  run(key: string, options: GetOrSetOptions, load: () => Promise<unknown>): Promise<unknown>
}

/** The most keys that `getOrSetMany` looks up at a time. */
const BATCH_KEYS_MAX = 1024

/**
 * Builds the state that all regions share for loading. The circuit breaker is passed to each load separately, so that a
 * region's store can use its own.
 */
function loadingFeature(core: ClientCore): { loads: GetOrSet; breaker: Breaker; check: LoadCall['check'] } {
  return {
    loads: new GetOrSet(core),
    breaker: new Breaker(core.ports.clock, core.settings.breaker),
    check: (rawOptions) => core.options.check('context.set', rawOptions),
  }
}

export function getOrSet(
  calls: RegionCalls,
  key: string,
  load: Loader<unknown>,
  rawOptions: GetOrSetOptions | undefined,
  guard?: LoadGuard,
): Promise<unknown> {
  const isSwapped = typeof rawOptions === 'function' && typeof load !== 'function'
  return calls.enter('getOrSet', key, isSwapped ? undefined : rawOptions, (options) => {
    if (isSwapped)
      throw invalidArgument(
        "getOrSet takes the function before the options: getOrSet(key, load, { ttl: '60s' })",
      )
    if (typeof load !== 'function')
      throw invalidArgument('getOrSet needs a function that loads the value: getOrSet(key, load)')
    if (typeof key !== 'string') checkKey(calls.region, key)
    return getOrLoad(calls, key, load, options, false, guard)
  })
}

export function getOrSetMany(
  calls: RegionCalls,
  keys: Iterable<string>,
  load: LoaderOfMany<unknown>,
  rawOptions: GetOrSetOptions | undefined,
  guard?: LoadGuard,
): Promise<unknown[]> {
  return calls.enter('getOrSetMany', undefined, rawOptions, async (options) => {
    const values: unknown[] = []
    try {
      if (typeof load !== 'function')
        throw invalidArgument('getOrSetMany needs a function that loads values: (keys) => values')
      const allKeys = [...keysOf(keys, 'getOrSetMany')]
      for (const key of allKeys) if (typeof key !== 'string') checkKey(calls.region, key)
      const { breaker } = calls.core.features.get(loadingFeature)
      for (let from = 0; from < allKeys.length; from += BATCH_KEYS_MAX) {
        const batchKeys = allKeys.slice(from, from + BATCH_KEYS_MAX)
        const batch = new LoadBatch(load, batchKeys, calls, breaker, options?.signal)
        const loadKey = (key: string): Promise<unknown> =>
          getOrLoad(calls, key, batch.load, options, true, guard).finally(() => batch.onLookupEnd(key))
        values.push(...(await Promise.all(batchKeys.map(loadKey))))
      }
      return values
    } catch (error) {
      // Errors of the loader belong to the application, so they pass unchanged.
      if (!(error instanceof CacheError)) throw error
      return rejectWithCallers(errorOfCall(error, { operation: 'getOrSetMany', done: values.length }))
    }
  })
}

/** @param isBatched whether `load` belongs to a LoadBatch, which checks the circuit breaker once for all its keys */
function getOrLoad(
  { core, region }: RegionCalls,
  key: string,
  load: Loader<unknown>,
  options: GetOrSetOptions | undefined,
  isBatched: boolean,
  guard?: LoadGuard,
): Promise<unknown> {
  if (guard !== undefined) return getOrLoadGuarded(guard, key, load, options, isBatched)
  const settings = loadSettings(options, core.timeoutMs(options))
  // Wrong options are reported at once, not after the load.
  if (options?.encryption !== undefined) core.values.encrypts(options.encryption)
  const signal = options?.signal
  throwIfAborted(signal)
  const { loads, breaker, check } = core.features.get(loadingFeature)
  const value = loads.run({ region, key, load, settings, breaker: isBatched ? undefined : breaker, check })
  return signal === undefined ? value : untilAborted(value, signal, core.signals)
}

/** This is a function of its own, so that its closure costs an ordinary `getOrSet` nothing. */
function getOrLoadGuarded(
  guard: LoadGuard,
  key: string,
  load: Loader<unknown>,
  options: GetOrSetOptions | undefined,
  isBatched: boolean,
): Promise<unknown> {
  const run = (given: GetOrSetOptions): Promise<unknown> =>
    guard.run(key, given, () => getOrLoad(guard.calls, key, load, given, isBatched))
  const { fallback, ...others } = options ?? {}
  if (fallback === undefined || isFailedLoadClass(fallback)) return run(options ?? {})
  // The fallback is applied last, because it would hide the error by which the guard learns of a partial row.
  return run(others).catch((error: unknown) => {
    if (error instanceof CacheError && CALLER_ERROR_CODES.has(error.code)) throw error
    return valueOfFallback(fallback)
  })
}

/** Runs `getOrSet` for a read of a region that is backed by a store. The store uses its own circuit breaker. */
export function loadFromStore(
  { core, region }: RegionCalls,
  key: string,
  load: Loader<unknown>,
  settings: LoadSettings,
  isBehind: boolean,
  missed: LoadCall['missed'],
): Promise<unknown> {
  const { signal } = settings.options
  throwIfAborted(signal)
  const { loads, check } = core.features.get(loadingFeature)
  const value = loads.run({ region, key, load, settings, breaker: undefined, check, isBehind, missed })
  return signal === undefined ? value : untilAborted(value, signal, core.signals)
}
