/**
 * Runs the loader of a `getOrSet` call once, and aborts it after `hardTimeout` or when the client closes. The result is stored only if this
 * client has the lease, which is the exclusive right to fill the entry, granted by the key's primary.
 *
 * With `returnEarly`, the caller does not wait for the node's confirmation. The caller still waits until the request is
 * submitted, so that the value is encoded before the application can modify it.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError, quoteKey, toCacheError } from '../../kernel/errors.ts'
import { uniform } from '../../kernel/random.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { isOutage } from '../../kernel/timing/retrying.ts'
import { submitCall } from '../calls/call.ts'
import { listOfTags } from '../calls/mutation.ts'
import type { RegionHandle } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import type { ClientCore } from '../client-core.ts'
import type { NotStored } from '../connection/connection-status.ts'
import type { Entry } from '../operations/entry.ts'
import { FAILING_CONDITION } from '../operations/failing-condition.ts'
import { notFoundMutation, type SetMutation, setMutation } from '../operations/set.ts'
import { parseTtlMs, type SetOptions } from '../options/client-options.ts'
import { backgroundStores } from './background-stores.ts'
import type { Breaker } from './breaker.ts'
import { type LeaseStep, leaseCall } from './lease-call.ts'
import {
  copierOf,
  copierOfStored,
  failureOutcome,
  isCallersAbort,
  type LoadOutcome,
  successOutcome,
} from './load-end.ts'
import {
  DEFAULT_LOAD_TTL_MS,
  type LoadedOptions,
  type Loader,
  type LoaderContext,
  type LoadSettings,
} from './load-options.ts'
import { loadDurations } from './load-tables.ts'
import { tryEncodeTags } from './load-tags.ts'
import { warnOfLostMethods } from './lost-methods.ts'

/** How often the lease is renewed. The node may give it to another client after 2 s without a renewal. */
const RENEW_INTERVAL_MS = 500
/** Returned by a loader that wants nothing stored. */
const SKIPPED = Symbol('skipped')

/**
 * A load that ends with an AbortError after this time counts as failed for other processes, so that they do not all wait
 * for each other. An earlier abort is more likely a visitor who has left, and the next process should load alone.
 */
const SLOW_ABORT_MS = 1000

/** One call of `getOrSet`. */
export interface LoadCall {
  readonly region: RegionHandle
  readonly key: string
  readonly load: Loader<unknown>
  readonly settings: LoadSettings
  /** The circuit breaker, or undefined if `load` checks a breaker itself. */
  readonly breaker: Breaker | undefined
  /**
   * Whether the region is write-behind (writes reach the database later). This flag is used only until the client has
   * received the cluster's topology, which states the write mode of each region.
   */
  readonly isBehind?: boolean
  /** Set if this call follows a read that missed the key. It holds the encoded tags of that read. */
  readonly missed?: { readonly tags: Uint8Array | undefined } | undefined
  /** Checks what the loader gives to `context.set`. @throws CacheError INVALID_ARGUMENT */
  readonly check: (options: LoadedOptions) => LoadedOptions | undefined
}

export interface LoadRequest extends LoadCall {
  readonly previous: Entry<unknown> | undefined
  /** Identifies the lease to store the value, or is 0 if the load has no lease. */
  readonly token: number
  /** Returns the number of the client's latest FETCH. Only a load with a lease needs it. */
  readonly lastRequestNumber?: () => number
  /** Whether the waiting caller has set the option `returnEarly`. */
  readonly returnsEarly?: boolean
  /** Whether the client has written the key since the call began. The loaded value is then returned but not stored. */
  readonly isSuperseded?: boolean
  /** Whether other calls of this process may be waiting for this load, and so need their own copies of the value. */
  readonly hasOtherCallers?: boolean
}

export class LoadRun {
  /** Resolves to the outcome once the value is stored or the lease is released. It never rejects. */
  readonly end: Promise<LoadOutcome>
  /**
   * The promise that the caller awaits. With `returnEarly` it may resolve before `end`, and otherwise it equals `end`.
   */
  readonly answer: Promise<LoadOutcome>
  readonly #core: ClientCore
  readonly #clock: Clock
  readonly #request: LoadRequest
  /** The cluster that granted the lease. A cluster that replaces it may use the same token for a different load. */
  readonly #clusterId: string
  /** The options that the loader has set with `context.set`. */
  readonly #loaderOptions: LoadedOptions = {}
  readonly #addedTags: string[] = []
  #isSkipped = false
  #hasTimedOut = false
  /** The outcome, while it is being stored. */
  #outcome: LoadOutcome | undefined
  /** Whether the caller has the value already, and may have changed it. */
  #callerHasValue = false
  /** Resolves `answer` ahead of `end`. It is set while a caller with `returnEarly` waits. */
  #returnEarly: ((end: LoadOutcome) => void) | undefined
  /** The write that continues after an early return. Its bytes are retained to make copies for other callers. */
  #backgroundWrite: SetMutation | undefined
  #hasLease: boolean
  #renewalTimer: Timer | undefined

  constructor(core: ClientCore, request: LoadRequest) {
    this.#core = core
    this.#clock = core.ports.clock
    this.#request = request
    this.#clusterId = core.router.topology.clusterId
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

  /** Returns the outcome to a caller that cannot wait until it is stored, or undefined while the loader still runs. */
  takeOutcome(): LoadOutcome | undefined {
    this.#returnEarly = undefined
    this.#callerHasValue = this.#outcome !== undefined
    return this.#outcome
  }

  async #run(): Promise<LoadOutcome> {
    const { region, key, settings, breaker, previous, token, isSuperseded, hasOtherCallers } = this.#request
    if (this.#hasLease) this.#renewLater()
    const startMs = this.#clock.monotonicMs()
    let isAdmitted = false
    try {
      breaker?.admit()
      isAdmitted = true
      const value = await this.#core.ownWaits.run('load', region, [key], () =>
        // Batch and store loaders come without a breaker. They record their own metrics, once per query.
        breaker === undefined
          ? this.#load()
          : this.#core.meter.of(region.name).load([key], () => this.#load()),
      )
      breaker?.recordSuccess()
      const loadMs = this.#clock.monotonicMs() - startMs
      this.#core.features.get(loadDurations).add(region, key, loadMs)
      const loadedValue = value === SKIPPED ? undefined : value
      // The value passes through the region's schema, so that the caller gets what a hit would return.
      const validated =
        loadedValue === undefined || region.format === undefined
          ? loadedValue
          : region.format.check(loadedValue)
      const end = {
        ...successOutcome(validated),
        copy: hasOtherCallers === true ? copierOf(this.#core.values, region, validated) : undefined,
      }
      this.#outcome = end
      const isStorable =
        !this.#isSkipped && (value !== undefined || settings.options.negativeTtl !== undefined)
      let isShared = isStorable
      if (isSuperseded === true) {
        if (isStorable) this.#shareWithoutStoring(value)
      } else if (isStorable && token > 0) {
        const reason = await this.#store(value, loadMs)
        if (reason === undefined) return end
        isShared = reason.reason !== 'refused'
        this.#core.status.notStored({ region: region.name, key, ...reason })
      } else if (value === undefined && !this.#isSkipped) {
        this.#core.near?.of(region).forget(key)
        const confirmedUpToRequest = this.#confirmableRequest()
        if (previous !== undefined && token > 0 && (await this.#remove()))
          return { ...end, copy: () => undefined, confirmedUpToRequest }
      }
      const copy = end.copy ?? this.#makeCopier(end.value)
      // With `accessControl`, an empty result is not passed to other processes, because their roles may see a value.
      const isAbsent = value === undefined && !this.#isSkipped && !this.#hasAccessControl()
      const released = this.#release(isAbsent ? 'found-nothing' : isShared ? 'end' : 'failed')
      this.#tryReturnEarly(released, 0)
      // Waiting callers get this outcome too. Otherwise each would run the loader again, since nothing was stored.
      return { ...end, copy, confirmedUpToRequest: await released }
    } catch (error) {
      const isAborted = !this.#hasTimedOut && isCallersAbort(error, settings.options.signal)
      if (isAdmitted && !isAborted) breaker?.recordFailure(error)
      // An AbortError after a long load may come from the loader's own time limit.
      const isSlow =
        settings.options.signal?.aborted !== true && this.#clock.monotonicMs() - startMs >= SLOW_ABORT_MS
      const confirmedUpToRequest = await this.#release(isAborted && !isSlow ? 'end' : 'failed')
      return {
        ...failureOutcome(error),
        isAborted,
        confirmedUpToRequest: isAborted ? 0 : confirmedUpToRequest,
      }
    } finally {
      this.#hasLease = false
      this.#renewalTimer?.cancel()
      this.#backgroundWrite?.copy?.release()
    }
  }

  /** Resolves `answer` without waiting for `request`, if the caller has set `returnEarly`. Returns whether it did. */
  #tryReturnEarly(request: Promise<unknown>, bytes: number): boolean {
    const { region, key } = this.#request
    const returnEarly = this.#returnEarly
    this.#returnEarly = undefined
    if (
      returnEarly === undefined ||
      !this.#core.features.get(backgroundStores).admit(region, key, request, bytes)
    )
      return false
    this.#callerHasValue = true
    returnEarly(this.#outcome as LoadOutcome)
    return true
  }

  /** Makes copies of a value that was not stored, for the callers that wait. */
  #makeCopier(value: unknown): LoadOutcome['copy'] {
    const { values } = this.#core
    const { region, key } = this.#request
    if (!this.#callerHasValue || value === undefined) return copierOf(values, region, value)
    return this.#backgroundWrite && copierOfStored(values, region, key, this.#backgroundWrite)
  }

  /** Calls the loader. Rejects if it does, and after `hardTimeout`. */
  #load(): Promise<unknown> {
    const { applicationWaits } = this.#core
    const { key, load, settings, previous } = this.#request
    const controller = new AbortController()
    const context: Omit<LoaderContext, 'signal'> = {
      key,
      previous,
      skip: () => {
        this.#isSkipped = true
        // `skip` is typed as returning `undefined`, so that the symbol does not become part of the loader's value type.
        return SKIPPED as unknown as undefined
      },
      set: (options) => {
        const validated = this.#request.check(options)
        Object.assign(this.#loaderOptions, validated)
        if (validated?.tags !== undefined) this.#addedTags.push(...listOfTags(validated.tags))
      },
    }
    addLazySignal(context, controller)
    return new Promise((resolve, reject) => {
      // A loader that ignores its signal may still give its caller the value.
      const stopListening = applicationWaits.whenClosed(() => {
        this.#renewalTimer?.cancel()
        controller.abort(new CacheError('CLOSED', 'the client was closed', { key }))
      })
      const timeoutTimer = Number.isFinite(settings.hardTimeoutMs)
        ? applicationWaits.after(settings.hardTimeoutMs, () => {
            const text = `the loader of ${quoteKey(key)} took longer than ${settings.hardTimeoutMs} ms (hardTimeout)`
            const error = new CacheError('TIMEOUT', text, { key })
            this.#hasTimedOut = true
            stopListening()
            reject(error)
            controller.abort(error)
          })
        : undefined
      // The loader may throw before it returns a promise.
      void Promise.resolve()
        .then(() => load(context))
        .then(resolve, reject)
        .then(() => {
          stopListening()
          timeoutTimer?.cancel()
        })
    })
  }

  /** Stores the value, and returns the reason if that fails. The caller of `getOrSet` gets the value in any case. */
  async #store(value: unknown, loadMs: number): Promise<Omit<NotStored, 'region' | 'key'> | undefined> {
    const { status, values } = this.#core
    const { region, key, settings } = this.#request
    try {
      const mutation = this.#buildWrite(value)
      // Warn if serialization strips the methods from class instances in the value. Skip the warning if a schema has
      // converted the value or the region has a custom serializer, because either can restore the methods.
      if (this.#outcome?.value === value && !values.hasCustomSerializer(region))
        warnOfLostMethods(status, key, value)
      if (await this.#write(mutation)) return undefined
      return { reason: loadMs >= settings.leaseMs ? 'late' : 'superseded' }
    } catch (error) {
      // An outage is not reported as a `loaderError`, because nothing is wrong with the value.
      if (isOutage(toCacheError(error))) return { reason: 'unavailable', error }
      status.reportRefusedValue({ key, error })
      return { reason: 'refused', error }
    }
  }

  /**
   * Sends the value to the primary, which forwards it to the calls that wait in other processes. The write has a
   * condition that always fails, so the value is not stored.
   */
  #shareWithoutStoring(value: unknown): void {
    try {
      this.#submit(this.#buildWrite(value, FAILING_CONDITION))?.promise.catch(() => {})
    } catch {
      // If the value cannot be sent, the callers in other processes load it themselves.
    }
  }

  /** Builds the write that stores the loaded value. @throws CacheError if the value or an option is invalid */
  #buildWrite(value: unknown, when?: SetOptions['when']): SetMutation {
    const { region, key, settings, token } = this.#request
    const { options } = settings
    const { ttl = options.ttl, grace = options.grace } = this.#loaderOptions
    const { accessControl = options.accessControl, encryption = options.encryption } = this.#loaderOptions
    const givenTtl = value === undefined ? options.negativeTtl : ttl
    const ttlMs = givenTtl === undefined ? this.#defaultTtlMs() : parseTtlMs(givenTtl)
    const jitteredTtlMs = ttlMs * (1 - (options.ttlJitter ?? 0) * uniform(this.#core.random))
    const setOptions: SetOptions = {
      ttl: ttlMs === 0 ? 'never' : Math.max(1, Math.round(jitteredTtlMs)),
      ...(grace === undefined ? {} : { grace }),
      tags: this.#allTags(),
      accessControl,
      ...(options.durability === undefined ? {} : { durability: options.durability }),
      ...(options.replication === undefined ? {} : { replication: options.replication }),
      ...(encryption === undefined ? {} : { encryption }),
      ...(when === undefined ? {} : { when }),
    }
    return setMutation(this.#core, region, key, value, setOptions, this.#core.settings, token)
  }

  /** Removes the old entry after the loader found nothing. Returns false on failure. */
  async #remove(): Promise<boolean> {
    const { token, settings } = this.#request
    try {
      return await this.#write(
        notFoundMutation(token, this.#encodedTags(), settings.options, this.#core.settings),
      )
    } catch {
      return false
    }
  }

  /** Resolves to false if this client no longer has the lease. */
  async #write(mutation: SetMutation): Promise<boolean> {
    const call = this.#submit(mutation)
    if (call === undefined) return false
    if (!call.settled && this.#tryReturnEarly(call.promise, mutation.value?.length ?? 0)) {
      mutation.copy?.retain()
      this.#backgroundWrite = mutation
    }
    return (await call.promise) !== false
  }

  /** @returns undefined if another cluster has replaced the one that gave the lease */
  #submit(mutation: SetMutation): WriteCall | undefined {
    const { region, key, settings } = this.#request
    if (this.#core.router.topology.clusterId !== this.#clusterId) {
      mutation.copy?.release()
      return undefined
    }
    const deadline = {
      deadlineMs: this.#clock.monotonicMs() + settings.cacheTimeoutMs,
      timeoutMs: settings.cacheTimeoutMs,
    }
    const call = new WriteCall(this.#core, region, key, mutation, deadline, 'getOrSet', false)
    this.#core.meter.traceRequest(call)
    this.#core.router.submit(call, 0)
    return call
  }

  #hasAccessControl(): boolean {
    return (this.#loaderOptions.accessControl ?? this.#request.settings.options.accessControl) !== undefined
  }

  /** Returns the tags of the call, and the tags that the loader has added. */
  #allTags(): readonly string[] {
    // Tags of a wrong type are kept, so that the value is not stored without them.
    return [this.#request.settings.options.tags ?? [], this.#addedTags].flat()
  }

  /** Returns the latest request for which the primary can confirm the load, or 0 if it cannot be told the tags. */
  #confirmableRequest(): number {
    if (this.#allTags().length > 0 && this.#encodedTags() === undefined) return 0
    return this.#request.lastRequestNumber?.() ?? 0
  }

  #encodedTags(): Uint8Array | undefined {
    return tryEncodeTags(this.#allTags())
  }

  /** Returns the client's default time to live, or else the region's, or else 30 s. A result of 0 means no expiry. */
  #defaultTtlMs(): number {
    if (this.#core.settings.ttlMs >= 0) return this.#core.settings.ttlMs
    return this.#request.region.record(this.#core.router.topology).ttlMs || DEFAULT_LOAD_TTL_MS
  }

  #renewLater(): void {
    this.#renewalTimer = this.#core.scheduler.after(RENEW_INTERVAL_MS, () => {
      // After a failed request the lease may still be valid, so renewing goes on.
      void this.#sendLeaseStep('renew')
        .catch((error: unknown) => toCacheError(error).code !== 'CLOSED')
        .then((isHeld) => {
          if (!isHeld) this.#renewalTimer = undefined
          else if (this.#hasLease) this.#renewLater()
        })
    })
  }

  /**
   * Releases the lease, and resolves to the outcome's `confirmedUpToRequest`. The primary confirms the load if this
   * client has held the lease until now and none of the tags was invalidated meanwhile.
   */
  #release(step: LeaseStep): Promise<number> {
    if (!this.#hasLease) return Promise.resolve(0)
    this.#hasLease = false
    const requestNumber = this.#confirmableRequest()
    return this.#sendLeaseStep(step, this.#encodedTags()).then(
      (isConfirmed) => (isConfirmed ? requestNumber : 0),
      () => 0,
    )
  }

  #sendLeaseStep(step: LeaseStep, tags?: Uint8Array): Promise<boolean> {
    const { token, settings } = this.#request
    if (this.#core.router.topology.clusterId !== this.#clusterId) return Promise.resolve(false)
    const deadlineMs = this.#clock.monotonicMs() + settings.cacheTimeoutMs
    return submitCall(this.#core, leaseCall(this.#request, token, step, deadlineMs, tags))
  }
}

const CONTROLLER = Symbol('controller')

/** The signal is an own, enumerable property, so that a copy of the context has the signal too. */
const SIGNAL: PropertyDescriptor & ThisType<{ readonly [CONTROLLER]: AbortController }> = {
  enumerable: true,
  configurable: true,
  get() {
    return this[CONTROLLER].signal
  },
  // A loader in JavaScript may replace the signal before it passes the context on.
  set(value: unknown) {
    Object.defineProperty(this, 'signal', { value, writable: true })
  },
}

/**
 * Gives a loader's context its `signal`. Node.js creates a signal on first use, which is slow, and most loaders need no
 * signal.
 *
 * All contexts share one pair of accessors. The accessors of an object literal would be allocated in V8's old
 * generation, and would keep the whole load and its value alive until a full collection.
 */
function addLazySignal(
  context: object,
  controller: AbortController,
): asserts context is { signal: AbortSignal } {
  Object.defineProperty(context, CONTROLLER, { value: controller, configurable: true })
  Object.defineProperty(context, 'signal', SIGNAL)
}
