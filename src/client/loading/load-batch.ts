/**
 * Combines the single-key loads of `getOrSetMany` into one call of its loader. The loader runs once every key is known
 * to be a hit or a miss, or after WAIT_MS, because a key that another caller is loading may take long.
 */

import { type CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { Breaker } from './breaker.ts'
import { isCallersAbort } from './load-end.ts'
import type { Loader, LoaderContext, LoaderOfMany } from './load-options.ts'

const WAIT_MS = 20

interface Waiting {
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
  #waiting: Waiting[] = []
  #timer: Timer | undefined
  /** The keys that are not yet known to be a hit or a miss. */
  readonly #unknown: Set<string>

  constructor(
    load: LoaderOfMany<unknown>,
    keys: Iterable<string>,
    calls: RegionCalls,
    breaker: Breaker,
    signal: AbortSignal | undefined,
  ) {
    this.#load = load
    this.#unknown = new Set(keys)
    this.#calls = calls
    this.#breaker = breaker
    this.#signal = signal
  }

  /** Records that the lookup of a key has ended, and runs the loader if it was the last one. */
  settled(key: string): void {
    this.#unknown.delete(key)
    if (this.#unknown.size === 0 && this.#waiting.length > 0) void this.#run()
  }

  readonly load: Loader<unknown> = (context) =>
    new Promise((resolve, reject) => {
      this.#waiting.push({ context, resolve, reject })
      if (this.#waiting.length === 1) void this.#runLater()
      this.settled(context.key)
    })

  /** Runs the loader after WAIT_MS. Awaiting the timer keeps the loader in its caller's async context. */
  async #runLater(): Promise<void> {
    await new Promise<void>((resolve) => {
      this.#timer = this.#calls.core.scheduler.after(WAIT_MS, resolve)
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
      const given = [...keys]
      const { core, region } = this.#calls
      const loaded = await core.ownWaits.run('load', region, keys, () =>
        this.#call(given, first.context.signal),
      )
      const valueFor = loaded instanceof Map ? mapReader(loaded, keys) : arrayReader(loaded, keys, given)
      for (const [i, { context, resolve }] of waiting.entries()) resolve(valueFor(context.key, i))
    } catch (error) {
      for (const { reject } of waiting) reject(error)
    }
  }

  /** Calls the loader. The circuit breaker counts that as one load, however many keys it has. */
  async #call(keys: readonly string[], signal: AbortSignal): Promise<unknown> {
    const breaker = this.#breaker
    breaker.admit()
    const timedOut = (): void => breaker.failed(signal.reason)
    signal.addEventListener('abort', timedOut, { once: true })
    try {
      const loaded = await this.#calls.meter.load(keys, async () => this.#load(keys, { signal }))
      if (!signal.aborted) breaker.succeeded()
      return loaded
    } catch (error) {
      if (!signal.aborted && !isCallersAbort(error, this.#signal)) breaker.failed(error)
      throw error
    } finally {
      signal.removeEventListener('abort', timedOut)
    }
  }
}

type Reader = (key: string, index: number) => unknown

let isMapReported = false

function mapReader(loaded: ReadonlyMap<unknown, unknown>, keys: readonly string[]): Reader {
  const read: Reader = (key) => loaded.get(key)
  if (loaded.size === 0 || keys.some((key) => loaded.has(key))) return read
  const [first] = loaded.keys()
  const text = `a Map with none of its keys: it got ${quoteKey(keys[0] as string)}, and the Map has`
  if (typeof first !== 'string')
    throw invalidResult(`${text} keys of type ${typeof first}. Use the keys that it gets`)
  // This is only a warning, because the Map may be a whole table that really lacks these rows.
  if (!isMapReported)
    process.emitWarning(`the loader of getOrSetMany returned ${text} ${quoteKey(first)}`, 'CacheWarning')
  isMapReported = true
  return read
}

/** @param given the array that the loader got */
function arrayReader(loaded: unknown, keys: readonly string[], given: readonly string[]): Reader {
  if (!Array.isArray(loaded) || loaded.length !== keys.length) {
    const what = Array.isArray(loaded) ? `${loaded.length} values` : typeof loaded
    throw invalidResult(
      `${what} for ${keys.length} keys: return an array with one value for each key, in their order, or a Map`,
    )
  }
  if (given.length === keys.length && given.some((key, i) => key !== keys[i] && keys.includes(key)))
    throw invalidResult(
      'an array after it had changed the order of its keys: leave them as they are, or return a Map',
    )
  return (_, index) => loaded[index]
}

function invalidResult(what: string): CacheError {
  return invalidArgument(`the loader of getOrSetMany returned ${what}`)
}
