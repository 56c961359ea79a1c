/**
 * Combines the single-key loads of `getOrSetMany` into one call of its loader. The loader runs once every key is known
 * to be a hit or a miss. That can take long if another caller is loading a key, so BATCH_DELAY_MS limits the wait.
 */

import { type CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { Breaker } from './breaker.ts'
import { isCallersAbort } from './load-end.ts'
import { isKeyFailure, type Loader, type LoaderContext, type LoaderOfMany } from './load-options.ts'

const BATCH_DELAY_MS = 20

interface WaitingLoad {
  readonly context: LoaderContext
  readonly resolve: (value: unknown) => void
  readonly reject: (error: unknown) => void
}

export class LoadBatch {
  readonly #load: LoaderOfMany<unknown>
  readonly #calls: RegionCalls
  readonly #breaker: Breaker
  /** The abort signal that was passed to `getOrSetMany`. */
  readonly #signal: AbortSignal | undefined
  #waiting: WaitingLoad[] = []
  #timer: Timer | undefined
  /** The keys that are not yet known to be a hit or a miss. */
  readonly #undecidedKeys: Set<string>

  constructor(
    load: LoaderOfMany<unknown>,
    keys: Iterable<string>,
    calls: RegionCalls,
    breaker: Breaker,
    signal: AbortSignal | undefined,
  ) {
    this.#load = load
    this.#undecidedKeys = new Set(keys)
    this.#calls = calls
    this.#breaker = breaker
    this.#signal = signal
  }

  /** Records that the lookup of a key has ended, and runs the loader if it was the last one. */
  onLookupEnd(key: string): void {
    this.#undecidedKeys.delete(key)
    if (this.#undecidedKeys.size === 0 && this.#waiting.length > 0) void this.#run()
  }

  readonly load: Loader<unknown> = (context) =>
    new Promise((resolve, reject) => {
      this.#waiting.push({ context, resolve, reject })
      if (this.#waiting.length === 1) void this.#runLater()
      this.onLookupEnd(context.key)
    })

  /** Runs the loader after BATCH_DELAY_MS. Awaiting the timer keeps the loader in its caller's async context. */
  async #runLater(): Promise<void> {
    await new Promise<void>((resolve) => {
      this.#timer = this.#calls.core.scheduler.after(BATCH_DELAY_MS, resolve)
    })
    await this.#run()
  }

  async #run(): Promise<void> {
    const waiting = this.#waiting
    this.#waiting = []
    this.#timer?.cancel()
    const [first] = waiting
    if (first === undefined) return
    try {
      const keys = waiting.map(({ context }) => context.key)
      const loaderKeys = [...keys]
      const { core, region } = this.#calls
      const loaderResult = await core.ownWaits.run('load', region, keys, () =>
        this.#callLoader(loaderKeys, first.context.signal),
      )
      const valueFor =
        loaderResult instanceof Map
          ? mapReader(loaderResult, keys)
          : arrayReader(loaderResult, keys, loaderKeys)
      for (const [i, { context, resolve, reject }] of waiting.entries()) {
        const value = valueFor(context.key, i)
        if (isKeyFailure(value)) reject(value)
        else resolve(value)
      }
    } catch (error) {
      for (const { reject } of waiting) reject(error)
    }
  }

  /** Calls the loader. The circuit breaker counts that as one load, however many keys it has. */
  async #callLoader(keys: readonly string[], signal: AbortSignal): Promise<unknown> {
    const breaker = this.#breaker
    breaker.admit()
    const onTimeout = (): void => breaker.recordFailure(signal.reason)
    signal.addEventListener('abort', onTimeout, { once: true })
    try {
      const loaderResult = await this.#calls.meter.load(keys, async () => this.#load(keys, { signal }))
      if (!signal.aborted) breaker.recordSuccess()
      return loaderResult
    } catch (error) {
      if (!signal.aborted && !isCallersAbort(error, this.#signal)) breaker.recordFailure(error)
      throw error
    } finally {
      signal.removeEventListener('abort', onTimeout)
    }
  }
}

type ValueLookup = (key: string, index: number) => unknown

let hasWarnedOfMapKeys = false

function mapReader(loaderResult: ReadonlyMap<unknown, unknown>, keys: readonly string[]): ValueLookup {
  const read: ValueLookup = (key) => loaderResult.get(key)
  if (loaderResult.size === 0 || keys.some((key) => loaderResult.has(key))) return read
  const [first] = loaderResult.keys()
  const text = `a Map with none of its keys: it got ${quoteKey(keys[0] as string)}, and the Map has`
  if (typeof first !== 'string')
    throw invalidResult(`${text} keys of type ${typeof first}. Use the keys that it gets`)
  // This is only a warning, because the Map may be a whole table that really lacks these rows.
  if (!hasWarnedOfMapKeys)
    process.emitWarning(`the loader of getOrSetMany returned ${text} ${quoteKey(first)}`, 'CacheWarning')
  hasWarnedOfMapKeys = true
  return read
}

/** @param loaderKeys the array that the loader got */
function arrayReader(
  loaderResult: unknown,
  keys: readonly string[],
  loaderKeys: readonly string[],
): ValueLookup {
  if (!Array.isArray(loaderResult) || loaderResult.length !== keys.length) {
    const what = Array.isArray(loaderResult) ? `${loaderResult.length} values` : typeof loaderResult
    throw invalidResult(
      `${what} for ${keys.length} keys: return an array with one value for each key, in their order, or a Map`,
    )
  }
  if (loaderKeys.length === keys.length && loaderKeys.some((key, i) => key !== keys[i] && keys.includes(key)))
    throw invalidResult(
      'an array after it had changed the order of its keys: leave them as they are, or return a Map',
    )
  return (_, index) => loaderResult[index]
}

function invalidResult(what: string): CacheError {
  return invalidArgument(`the loader of getOrSetMany returned ${what}`)
}
