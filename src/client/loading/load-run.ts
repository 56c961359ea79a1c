/**
 * One run of a loader: gives it its context, ends it after `hardTimeout`, and stores
 * what it returns if this client has the right to do so.
 */

import { CacheError, quoteKey, toCacheError } from '../../kernel/errors.ts'
import { uniform } from '../../kernel/random.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { encodeTags, setMutation } from '../calls/mutation.ts'
import type { RegionHandle } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import type { Entry } from '../entry.ts'
import { parseTtlMs, type SetOptions } from '../options.ts'
import type { Breaker } from './breaker.ts'
import { LeaseCall } from './lease-call.ts'
import { LOADED_TTL_MS, type Loader, type LoaderContext, type LoadSettings } from './load-options.ts'
import type { LoadServices } from './load-services.ts'

/** A holder that is silent for 2 s loses its right. */
const RENEW_MS = 500
/** Returned by a loader that wants nothing stored. */
const SKIPPED = Symbol('skipped')

export interface LoadRequest {
  readonly region: RegionHandle
  readonly key: string
  readonly load: Loader<unknown>
  readonly settings: LoadSettings
  readonly breaker: Breaker | undefined
  readonly previous: Entry<unknown> | undefined
  /** The right to store the value; 0: none. */
  readonly token: number
}

/** What became of a load. */
export interface LoadEnd {
  readonly value: unknown
  readonly error: unknown
  readonly isFailed: boolean
  /** Whether others may take the outcome as theirs: it was not stored, and nobody changed the entry meanwhile. */
  readonly isShared: boolean
}

export class LoadRun {
  /** Never rejects. */
  readonly end: Promise<LoadEnd>
  /** The outcome, while it is being stored. */
  loaded: LoadEnd | undefined
  readonly #services: LoadServices
  readonly #request: LoadRequest
  readonly #abort = new AbortController()
  /** What the loader asked for. */
  readonly #stored: Pick<SetOptions, 'ttl' | 'grace' | 'tags'> = {}
  #hasRight: boolean
  #renewal: Timer | undefined

  constructor(services: LoadServices, request: LoadRequest) {
    this.#services = services
    this.#request = request
    this.#hasRight = request.token > 0
    this.end = this.#run()
  }

  async #run(): Promise<LoadEnd> {
    const { clock, durations } = this.#services
    const { region, key, settings, breaker } = this.#request
    if (this.#hasRight) this.#renewLater()
    const startMs = clock.monotonicMs()
    let isAsked = false
    try {
      breaker?.admit()
      isAsked = true
      const value = await this.#load()
      breaker?.succeeded()
      durations.add(region, key, clock.monotonicMs() - startMs)
      const returned = value === SKIPPED ? undefined : value
      const isStored =
        this.#hasRight &&
        value !== SKIPPED &&
        (value !== undefined || settings.options.negativeTtl !== undefined)
      const end = { value: returned, error: undefined, isFailed: false, isShared: false }
      this.loaded = end
      if (isStored && (await this.#store(value))) return end
      // Otherwise each caller that waits would load in turn, and store nothing either.
      return { ...end, isShared: await this.#release(this.#tags()) }
    } catch (error) {
      if (isAsked) breaker?.failed(error)
      return { value: undefined, error, isFailed: true, isShared: await this.#release() }
    } finally {
      this.#hasRight = false
      this.#renewal?.cancel()
    }
  }

  /** Calls the loader. Rejects if it does, and after `hardTimeout`. */
  #load(): Promise<unknown> {
    const { scheduler } = this.#services
    const { key, load, settings, previous } = this.#request
    const { signal } = this.#abort
    const context: LoaderContext = {
      key,
      signal,
      previous,
      // To the loader's type it is `undefined`, which alone may stand for a value.
      skip: () => SKIPPED as unknown as undefined,
      set: (options) => {
        Object.assign(this.#stored, options)
      },
    }
    return new Promise((resolve, reject) => {
      const aborted = (): void => reject(signal.reason)
      signal.addEventListener('abort', aborted, { once: true })
      const limit = Number.isFinite(settings.hardMs)
        ? scheduler.after(settings.hardMs, () => {
            const text = `the loader of ${quoteKey(key)} took longer than ${settings.hardMs} ms (hardTimeout)`
            this.#abort.abort(new CacheError('TIMEOUT', text, { key }))
          })
        : undefined
      const end = (): void => {
        limit?.cancel()
        signal.removeEventListener('abort', aborted)
      }
      // The loader may throw before it returns a promise.
      Promise.resolve()
        .then(() => load(context))
        .then(resolve, reject)
        .finally(end)
    })
  }

  /** Stores the value. A failure is reported, and the caller gets the value all the same. @returns whether it is stored */
  async #store(value: unknown): Promise<boolean> {
    const { core, defaults, clock, random, report } = this.#services
    const { region, key, settings, token } = this.#request
    const { options, cacheMs } = settings
    try {
      const { ttl = options.ttl, grace = options.grace, tags = options.tags } = this.#stored
      const givenTtl = value === undefined ? options.negativeTtl : ttl
      const ttlMs = givenTtl === undefined ? this.#defaultTtlMs() : parseTtlMs(givenTtl)
      const shortened = ttlMs * (1 - (options.ttlJitter ?? 0) * uniform(random))
      const own: SetOptions = {
        ttl: ttlMs === 0 ? 'never' : Math.max(1, Math.round(shortened)),
        ...(grace === undefined ? {} : { grace }),
        ...(tags === undefined ? {} : { tags }),
        accessControl: options.accessControl,
        ...(options.durability === undefined ? {} : { durability: options.durability }),
        ...(options.encryption === undefined ? {} : { encryption: options.encryption }),
      }
      const mutation = setMutation(
        core.values,
        region,
        key,
        value,
        own,
        defaults,
        core.valueBytesMax,
        core.copies,
        token,
      )
      const budget = { deadlineMs: clock.monotonicMs() + cacheMs, timeoutMs: cacheMs }
      const call = new WriteCall(core, region, key, mutation, budget, 'getOrSet')
      core.router.submit(call, 0)
      return (await call.promise) !== false
    } catch (error) {
      // While the cluster is away nothing can be stored, which is no fault of the value.
      if (!toCacheError(error).retryable && toCacheError(error).code !== 'OUTCOME_UNKNOWN') report(key, error)
      return false
    }
  }

  #tags(): Uint8Array | undefined {
    try {
      return encodeTags(this.#stored.tags ?? this.#request.settings.options.tags ?? [])
    } catch {
      // Nobody can invalidate tags that are not valid.
      return undefined
    }
  }

  /** Of the client, else of the region, else 30 s. 0: no expiry. */
  #defaultTtlMs(): number {
    const { core, defaults } = this.#services
    if (defaults.ttlMs >= 0) return defaults.ttlMs
    return this.#request.region.record(core.router.topology).ttlMs || LOADED_TTL_MS
  }

  #renewLater(): void {
    const { scheduler } = this.#services
    this.#renewal = scheduler.after(RENEW_MS, () => {
      // Without an answer the right may last.
      void this.#lease(false)
        .catch(() => true)
        .then((isHeld) => {
          if (!isHeld) this.#renewal = undefined
          else if (this.#hasRight) this.#renewLater()
        })
    })
  }

  /** Lets others load. Resolves to whether this client had the right until now, also for a value with these tags. */
  #release(tags?: Uint8Array): Promise<boolean> {
    if (!this.#hasRight) return Promise.resolve(false)
    this.#hasRight = false
    return this.#lease(true, tags).catch(() => false)
  }

  #lease(isOver: boolean, tags?: Uint8Array): Promise<boolean> {
    const { core, clock } = this.#services
    const { region, key, token, settings } = this.#request
    const call = new LeaseCall(region, key, token, isOver, clock.monotonicMs() + settings.cacheMs, tags)
    core.router.submit(call, 0)
    return call.promise
  }
}
