/** `getOrSet`, `getOrSetMany` and `wrap` of a region. */

import { CacheError, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import { listOf, type RegionCalls } from '../operations/many-keys.ts'
import { parseTimeoutMs } from '../options/client-options.ts'
import { LoadBatch } from './load-batch.ts'
import {
  type GetOrSetOptions,
  type Loader,
  type LoaderOfMany,
  type LoadSettings,
  loadSettings,
} from './load-options.ts'

export function getOrSet(
  calls: RegionCalls,
  key: string,
  load: Loader<unknown>,
  given: GetOrSetOptions | undefined,
  isBatched = false,
): Promise<unknown> {
  const { starter, region } = calls
  const { core } = starter
  let settings: LoadSettings
  try {
    const options = starter.check('getOrSet', given)
    if (typeof load !== 'function')
      throw new CacheError(
        'INVALID_ARGUMENT',
        'getOrSet needs a function that loads the value: getOrSet(key, load)',
      )
    const timeoutMs =
      options?.timeout === undefined ? core.settings.timeoutMs : parseTimeoutMs(options.timeout)
    settings = loadSettings(options, timeoutMs)
    // Wrong options are reported at once, not after the load.
    if (options?.encryption !== undefined) core.values.encrypts(options.encryption)
    throwIfAborted(options?.signal)
  } catch (error) {
    return rejectWithCallers(errorOfCall(toCacheError(error), { operation: 'getOrSet', key }))
  }
  const breaker = isBatched ? undefined : core.breaker
  const value = core.loads.run({ region, key, load, settings, breaker, check: starter.checkLoaded })
  const { signal } = settings.options
  return signal === undefined ? value : untilAborted(value, signal, core.signals)
}

/** Keys that are looked up at the same time. */
const PORTION = 1024

export async function getOrSetMany(
  calls: RegionCalls,
  keys: Iterable<string>,
  load: LoaderOfMany<unknown>,
  given: GetOrSetOptions | undefined,
): Promise<unknown[]> {
  const { starter } = calls
  const values: unknown[] = []
  try {
    const options = starter.check('getOrSetMany', given)
    if (typeof load !== 'function')
      throw new CacheError(
        'INVALID_ARGUMENT',
        'getOrSetMany needs a function that loads values: (keys) => values',
      )
    const all = [...listOf(keys, 'getOrSetMany')]
    for (let from = 0; from < all.length; from += PORTION) {
      const portion = all.slice(from, from + PORTION)
      const batch = new LoadBatch(load, portion, calls, options?.signal)
      const one = (key: string): Promise<unknown> =>
        getOrSet(calls, key, batch.load, options, true).finally(() => batch.settled(key))
      values.push(...(await Promise.all(portion.map(one))))
    }
    return values
  } catch (error) {
    // Errors of the loader are the application's own.
    if (!(error instanceof CacheError)) throw error
    return rejectWithCallers(errorOfCall(error, { operation: 'getOrSetMany', done: values.length }))
  }
}

/** Stops waiting when the signal fires. The load goes on: others may wait for it. */
function untilAborted(
  value: Promise<unknown>,
  signal: AbortSignal,
  signals: { watch(signal: AbortSignal, abort: (reason: unknown) => void): () => void },
): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const abort = (cause: unknown): void =>
      reject(new CacheError('ABORTED', 'the call was aborted by its signal', { cause }))
    const stop = signals.watch(signal, abort)
    value.then(resolve, reject).finally(stop)
  })
}
