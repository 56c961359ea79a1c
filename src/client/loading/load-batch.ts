/**
 * Makes one call of a loader for many keys out of the loads of single ones. It is called once it is known of each key
 * whether it is missing, or after a short time: a key that another caller loads may take long.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import type { Breaker } from './breaker.ts'
import type { Loader, LoaderContext, LoaderOfMany } from './load-options.ts'

const WAIT_MS = 20

interface Waiting {
  readonly context: LoaderContext
  readonly resolve: (value: unknown) => void
  readonly reject: (error: unknown) => void
}

export class LoadBatch {
  readonly #load: LoaderOfMany<unknown>
  readonly #scheduler: Scheduler
  readonly #breaker: Breaker
  #waiting: Waiting[] = []
  #timer: Timer | undefined
  /** Keys of which nothing is known yet. */
  readonly #unknown: Set<string>

  constructor(load: LoaderOfMany<unknown>, keys: Iterable<string>, scheduler: Scheduler, breaker: Breaker) {
    this.#breaker = breaker
    this.#load = load
    this.#unknown = new Set(keys)
    this.#scheduler = scheduler
  }

  /** The key was found, or failed. */
  settled(key: string): void {
    this.#unknown.delete(key)
    if (this.#unknown.size === 0 && this.#waiting.length > 0) void this.#run()
  }

  readonly load: Loader<unknown> = (context) =>
    new Promise((resolve, reject) => {
      this.#waiting.push({ context, resolve, reject })
      if (this.#waiting.length === 1) this.#timer = this.#scheduler.after(WAIT_MS, () => void this.#run())
      this.settled(context.key)
    })

  async #run(): Promise<void> {
    const waiting = this.#waiting
    this.#waiting = []
    this.#timer?.cancel()
    const [first] = waiting
    if (first === undefined) return
    try {
      const keys = waiting.map(({ context }) => context.key)
      const loaded = await this.#call(keys, first.context.signal)
      const valueFor = reader(loaded, keys.length)
      for (const [i, { context, resolve }] of waiting.entries()) resolve(valueFor(context.key, i))
    } catch (error) {
      for (const { reject } of waiting) reject(error)
    }
  }

  /** To the breaker this is one load, however many keys it has. */
  async #call(keys: readonly string[], signal: AbortSignal): Promise<unknown> {
    this.#breaker.admit()
    const timedOut = (): void => this.#breaker.failed(signal.reason)
    signal.addEventListener('abort', timedOut, { once: true })
    try {
      const loaded = await this.#load(keys, { signal })
      if (!signal.aborted) this.#breaker.succeeded()
      return loaded
    } catch (error) {
      if (!signal.aborted) this.#breaker.failed(error)
      throw error
    } finally {
      signal.removeEventListener('abort', timedOut)
    }
  }
}

function reader(loaded: unknown, count: number): (key: string, index: number) => unknown {
  if (loaded instanceof Map) return (key) => loaded.get(key)
  if (Array.isArray(loaded) && loaded.length === count) return (_, index) => loaded[index]
  const what = Array.isArray(loaded) ? `${loaded.length} values` : typeof loaded
  throw new CacheError(
    'INVALID_ARGUMENT',
    `the loader of getOrSetMany returned ${what} for ${count} keys: return an array with one value for each key, in their order, or a Map`,
  )
}
