/**
 * One run of a loader: gives it its context, ends it after `hardTimeout`, and stores
 * what it returns if this client has the lease to do so.
 *
 * A caller that returns early changes nothing of these steps. It leaves once the first request after the loader is
 * submitted, so the value is encoded before the application can modify it.
 */

import { CacheError, quoteKey, toCacheError } from '../../kernel/errors.ts'
import { uniform } from '../../kernel/random.ts'
import { isOutage } from '../../kernel/retrying.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { encodeTags, listOfTags } from '../calls/mutation.ts'
import type { RegionHandle } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import type { NotStored } from '../connection/connection-status.ts'
import type { Entry } from '../operations/entry.ts'
import { notFoundMutation, type SetMutation, setMutation } from '../operations/set.ts'
import { parseTtlMs, type SetOptions } from '../options/client-options.ts'
import type { Breaker } from './breaker.ts'
import { LeaseCall, type LeaseStep } from './lease-call.ts'
import { copierOf, copierOfStored, failed, isCallersAbort, type LoadEnd, loaded } from './load-end.ts'
import {
  LOADED_TTL_MS,
  type LoadedOptions,
  type Loader,
  type LoaderContext,
  type LoadSettings,
} from './load-options.ts'
import type { LoadServices } from './load-services.ts'

/** Others may take the lease of a holder that is silent for 2 s. */
const RENEW_MS = 500
/** Returned by a loader that wants nothing stored. */
const SKIPPED = Symbol('skipped')
/** No entry has this version. */
const NEVER: SetOptions['when'] = { version: { partitionEpoch: 0, sequence: 0 } }

/** One call of `getOrSet`. */
export interface LoadCall {
  readonly region: RegionHandle
  readonly key: string
  readonly load: Loader<unknown>
  readonly settings: LoadSettings
  /** Undefined: the loader asks it itself. */
  readonly breaker: Breaker | undefined
  /** Whether the region is write-behind, for a client that may not know the cluster yet. */
  readonly isBehind?: boolean
  /** Set if a read of the key has just missed: the tags that it named, encoded. */
  readonly missed?: { readonly tags: Uint8Array | undefined } | undefined
  /** Checks what the loader gives to `context.set`. @throws CacheError INVALID_ARGUMENT */
  readonly check: (options: LoadedOptions) => LoadedOptions | undefined
}

export interface LoadRequest extends LoadCall {
  readonly previous: Entry<unknown> | undefined
  /** The lease to store the value; 0: none. */
  readonly token: number
  /** Whether a caller waits that has the option `returnEarly`. */
  readonly returnsEarly?: boolean
  /** Whether the client has written the key since the call began. Then the value is passed on, but not stored. */
  readonly isSuperseded?: boolean
  /** Whether other calls of this process may take its outcome even if it is stored or superseded. */
  readonly hasOtherCallers?: boolean
}

export class LoadRun {
  /** Never rejects. */
  readonly end: Promise<LoadEnd>
  /** For the caller: as `end`, or the loader's outcome as soon as the caller may return early. */
  readonly answer: Promise<LoadEnd>
  readonly #services: LoadServices
  readonly #request: LoadRequest
  /** The cluster that gave the lease. Another one may give the same token to another load. */
  readonly #clusterId: string
  readonly #abort = new AbortController()
  /** What the loader asked for. */
  readonly #stored: LoadedOptions = {}
  readonly #addedTags: string[] = []
  #isSkipped = false
  /** The outcome, while it is being stored. */
  #loaded: LoadEnd | undefined
  /** Whether the caller has the value already, and may have changed it. */
  #isTaken = false
  /** Set while a caller waits that would leave before the end. */
  #returnEarly: ((end: LoadEnd) => void) | undefined
  /** The write that the caller left behind. Its bytes are kept until the end. */
  #left: SetMutation | undefined
  #hasLease: boolean
  #renewal: Timer | undefined

  constructor(services: LoadServices, request: LoadRequest) {
    this.#services = services
    this.#request = request
    this.#clusterId = services.core.router.topology.clusterId
    this.#hasLease = request.token > 0
    this.end = this.#run()
    this.answer =
      request.returnsEarly === true
        ? new Promise((resolve) => {
            this.#returnEarly = resolve
            void this.end.then(resolve)
          })
        : this.end
  }

  /** The outcome before the end, for a caller that can't wait until it is stored. Undefined while the loader runs. */
  take(): LoadEnd | undefined {
    this.#returnEarly = undefined
    this.#isTaken = this.#loaded !== undefined
    return this.#loaded
  }

  async #run(): Promise<LoadEnd> {
    const { clock, core, durations, notStored } = this.#services
    const { region, key, settings, breaker, previous, token, isSuperseded, hasOtherCallers } = this.#request
    if (this.#hasLease) this.#renewLater()
    const startMs = clock.monotonicMs()
    let isAsked = false
    try {
      breaker?.admit()
      isAsked = true
      const value = await core.ownWaits.run('load', region, [key], () =>
        // Batches and stores count their queries themselves, as they ask the breaker.
        breaker === undefined ? this.#load() : core.meter.of(region.name).load([key], () => this.#load()),
      )
      breaker?.succeeded()
      const loadMs = clock.monotonicMs() - startMs
      durations.add(region, key, loadMs)
      const found = value === SKIPPED ? undefined : value
      // The caller gets what a hit would return.
      const checked = found === undefined || region.format === undefined ? found : region.format.check(found)
      const end = {
        ...loaded(checked),
        copy: hasOtherCallers === true ? copierOf(core.values, region, checked) : undefined,
      }
      this.#loaded = end
      const isStorable =
        !this.#isSkipped && (value !== undefined || settings.options.negativeTtl !== undefined)
      if (isSuperseded === true) {
        if (isStorable) this.#passOn(value)
      } else if (isStorable && token > 0) {
        const reason = await this.#store(value, loadMs)
        if (reason === undefined) return end
        notStored({ region: region.name, key, ...reason })
      } else if (value === undefined && !this.#isSkipped) {
        core.near?.of(region).forget(key)
        if (previous !== undefined && token > 0 && (await this.#remove()))
          return { ...end, copy: () => undefined, isShared: true }
      }
      const copy = end.copy ?? this.#copier(end.value)
      // What is absent for some roles may be there for others.
      const isAbsent = value === undefined && !this.#isSkipped && !this.#isReserved()
      const released = this.#release(this.#tags(), isAbsent ? 'found-nothing' : 'end')
      this.#leave(released, 0)
      // Otherwise each caller that waits would load in turn, and store nothing either.
      return { ...end, copy, isShared: await released }
    } catch (error) {
      const isAborted = !this.#abort.signal.aborted && isCallersAbort(error, settings.options.signal)
      if (isAsked && !isAborted) breaker?.failed(error)
      return { ...failed(error), isAborted, isShared: (await this.#release()) && !isAborted }
    } finally {
      this.#hasLease = false
      this.#renewal?.cancel()
      this.#left?.copy?.release()
    }
  }

  /** Gives the outcome to a caller that returns early, while the request is under way. @returns whether it did */
  #leave(request: Promise<unknown>, bytes: number): boolean {
    const { region, key } = this.#request
    const returnEarly = this.#returnEarly
    this.#returnEarly = undefined
    if (returnEarly === undefined || !this.#services.leave(region, key, request, bytes)) return false
    this.#isTaken = true
    returnEarly(this.#loaded as LoadEnd)
    return true
  }

  /** Makes copies of a value that was not stored, for the callers that wait. */
  #copier(value: unknown): LoadEnd['copy'] {
    const { values } = this.#services.core
    const { region, key } = this.#request
    if (!this.#isTaken || value === undefined) return copierOf(values, region, value)
    return this.#left && copierOfStored(values, region, key, this.#left)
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
      skip: () => {
        this.#isSkipped = true
        // To the loader's type it is `undefined`, which alone may stand for a value.
        return SKIPPED as unknown as undefined
      },
      set: (options) => {
        const checked = this.#request.check(options)
        Object.assign(this.#stored, checked)
        if (checked?.tags !== undefined) this.#addedTags.push(...listOfTags(checked.tags))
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

  /** Stores the value. The caller gets it in any case. @returns why it is not stored, if so */
  async #store(value: unknown, loadMs: number): Promise<Omit<NotStored, 'region' | 'key'> | undefined> {
    const { report } = this.#services
    const { key, settings } = this.#request
    try {
      if (await this.#write(this.#fill(value))) return undefined
      return { reason: loadMs >= settings.leaseMs ? 'late' : 'superseded' }
    } catch (error) {
      // While the cluster is away nothing can be stored, which is no fault of the value.
      if (isOutage(toCacheError(error))) return { reason: 'unavailable', error }
      report(key, error)
      return { reason: 'refused', error }
    }
  }

  /** Shows the value to the primary, which passes it on to the callers of other processes. The condition keeps it from being stored. */
  #passOn(value: unknown): void {
    try {
      this.#submit(this.#fill(value, NEVER))?.promise.catch(() => {})
    } catch {
      // Those callers load the value themselves.
    }
  }

  /** @throws CacheError if the value or an option is invalid */
  #fill(value: unknown, when?: SetOptions['when']): SetMutation {
    const { core, defaults, random } = this.#services
    const { region, key, settings, token } = this.#request
    const { options } = settings
    const { ttl = options.ttl, grace = options.grace } = this.#stored
    const { accessControl = options.accessControl, encryption = options.encryption } = this.#stored
    const givenTtl = value === undefined ? options.negativeTtl : ttl
    const ttlMs = givenTtl === undefined ? this.#defaultTtlMs() : parseTtlMs(givenTtl)
    const shortened = ttlMs * (1 - (options.ttlJitter ?? 0) * uniform(random))
    const own: SetOptions = {
      ttl: ttlMs === 0 ? 'never' : Math.max(1, Math.round(shortened)),
      ...(grace === undefined ? {} : { grace }),
      tags: this.#allTags(),
      accessControl,
      ...(options.durability === undefined ? {} : { durability: options.durability }),
      ...(options.replication === undefined ? {} : { replication: options.replication }),
      ...(encryption === undefined ? {} : { encryption }),
      ...(when === undefined ? {} : { when }),
    }
    return setMutation(core.values, region, key, value, own, defaults, core.valueBytesMax, core.copies, token)
  }

  /** Removes the entry, since the loader found nothing. Nodes of earlier releases can't. @returns whether it is done */
  async #remove(): Promise<boolean> {
    const { token, settings } = this.#request
    try {
      return await this.#write(
        notFoundMutation(token, this.#tags(), settings.options, this.#services.defaults),
      )
    } catch {
      return false
    }
  }

  /** Resolves to false if this client no longer has the lease. */
  async #write(mutation: SetMutation): Promise<boolean> {
    const call = this.#submit(mutation)
    if (call === undefined) return false
    if (!call.settled && this.#leave(call.promise, mutation.value?.length ?? 0)) {
      mutation.copy?.retain()
      this.#left = mutation
    }
    return (await call.promise) !== false
  }

  /** @returns undefined if another cluster has replaced the one that gave the lease */
  #submit(mutation: SetMutation): WriteCall | undefined {
    const { core, clock } = this.#services
    const { region, key, settings } = this.#request
    if (core.router.topology.clusterId !== this.#clusterId) {
      mutation.copy?.release()
      return undefined
    }
    const budget = { deadlineMs: clock.monotonicMs() + settings.cacheMs, timeoutMs: settings.cacheMs }
    const call = new WriteCall(core, region, key, mutation, budget, 'getOrSet', false)
    core.meter.sends(call)
    core.router.submit(call, 0)
    return call
  }

  #isReserved(): boolean {
    return (this.#stored.accessControl ?? this.#request.settings.options.accessControl) !== undefined
  }

  /** Those of the call, and all that the loader has added. */
  #allTags(): readonly string[] {
    return [...listOfTags(this.#request.settings.options.tags ?? []), ...this.#addedTags]
  }

  #tags(): Uint8Array | undefined {
    try {
      return encodeTags(this.#allTags())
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
      // Without an answer the lease may last.
      void this.#lease('renew')
        .catch(() => true)
        .then((isHeld) => {
          if (!isHeld) this.#renewal = undefined
          else if (this.#hasLease) this.#renewLater()
        })
    })
  }

  /** Lets others load. Resolves to whether this client had the lease until now, also for a value with these tags. */
  #release(tags?: Uint8Array, step: LeaseStep = 'end'): Promise<boolean> {
    if (!this.#hasLease) return Promise.resolve(false)
    this.#hasLease = false
    return this.#lease(step, tags).catch(() => false)
  }

  #lease(step: LeaseStep, tags?: Uint8Array): Promise<boolean> {
    const { core, clock } = this.#services
    const { region, key, token, settings } = this.#request
    if (core.router.topology.clusterId !== this.#clusterId) return Promise.resolve(false)
    const call = new LeaseCall(region, key, token, step, clock.monotonicMs() + settings.cacheMs, tags)
    core.router.submit(call, 0)
    return call.promise
  }
}
