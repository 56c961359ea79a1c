/**
 * The entry point for the calls of one region. Every method of `Cache` that returns a promise calls `enter` exactly
 * once. `enter` records metrics and traces, checks the options, waits for the first topology if necessary, and adds the
 * method and key to errors. Each request of a call, called a step, then reaches the router through `send`.
 *
 * The one exception is a `get` without options while no tracer observes calls: `CacheClient` sends that itself.
 */

import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { CallObserver } from '../../observability/call-observer.ts'
import { ReadCode } from '../../wire/operations.ts'
import type { ClientCore } from '../client-core.ts'
import type { NearCache } from '../near-caches/near-cache.ts'
import type { RegionMeter } from '../observing/region-meter.ts'
import type { CallOptions } from '../options/client-options.ts'
import { COUNTS_PROGRESS, type Method, NEEDS_TOPOLOGY } from '../options/methods.ts'
import { OneCall, watchSignal } from './call.ts'
import { errorOfCall, rejectWithCallers, withStackAbove } from './call-error.ts'
import { type CallDescription, DescribedCall } from './described-call.ts'
import type { WriteDefaults } from './mutation.ts'
import type { Call } from './pending.ts'
import type { PortionLimits } from './portions.ts'
import type { RegionHandle, Target } from './target.ts'

/** Carries out a call with its checked options. */
type Run<T, O> = (options: O | undefined) => Promise<T>

/** One request of a call. A call such as `clear` takes several steps. */
interface Step extends Call {
  readonly slots: number
  /** A step of several operations submits them itself. */
  submit?(): void
}

export class RegionCalls {
  readonly core: ClientCore
  readonly region: RegionHandle
  readonly defaults: WriteDefaults
  readonly readKind: number
  readonly near: NearCache | undefined
  readonly meter: RegionMeter
  readonly #observer: CallObserver | undefined

  constructor(core: ClientCore, region: RegionHandle) {
    const { ttlMs, durability, readKind } = core.settings
    this.core = core
    this.region = region
    this.defaults = { ttlMs, durability }
    this.readKind = readKind
    this.near = core.near?.of(region)
    this.meter = core.meter.of(region.name)
    this.#observer = core.ports.callObserver
  }

  get isObserved(): boolean {
    return this.#observer?.seesCalls === true
  }

  /**
   * Makes a call. A synchronous error of `run` becomes a rejection that names the method and key. Asynchronous errors
   * pass unchanged, because a step's error names the call already, and a loader's error belongs to the application.
   */
  enter<T, O extends CallOptions>(
    method: Method,
    key: string | undefined,
    uncheckedOptions: O | null | undefined,
    run: Run<T, O>,
  ): Promise<T> {
    if (!this.isObserved && this.meter.tryCountUntimed()) return this.#run(method, key, uncheckedOptions, run)
    return this.#runInstrumented(method, key, uncheckedOptions, run)
  }

  /**
   * Makes a call of several steps. Unlike `enter`, it turns every error of `run` into a CacheError that names the call.
   */
  enterSteps<T, O extends CallOptions>(
    method: Method,
    key: string | undefined,
    uncheckedOptions: O | null | undefined,
    run: Run<T, O>,
  ): Promise<T> {
    return this.enter(method, key, uncheckedOptions, async (options) => {
      try {
        return await run(options)
      } catch (error) {
        return rejectWithCallers(this.failure(error, method, key))
      }
    })
  }

  /** Submits one step of a call, and aborts it when the call's signal fires. */
  send<T>(step: OneCall<T> & Step, options: CallOptions | undefined): Promise<T> {
    const { core } = this
    if (options?.signal !== undefined) {
      watchSignal(step, options.signal, core)
      const { beforeDownload } = core.ports
      if (beforeDownload !== undefined) step.beforeDownload = beforeDownload.bind(undefined, options.signal)
    }
    core.meter.traceRequest(step)
    if (step.submit !== undefined) step.submit()
    else if (!step.settled) core.router.submit(step, 0)
    step.isAwaited = true
    return step.settled ? core.turns.answer(step.promise, core.clock.exactMs()) : step.promise
  }

  /** Sends a described operation as one step of a call. The step has the whole timeout of the call. */
  request<T>(description: CallDescription<T>, options?: CallOptions): Promise<T> {
    return this.send(new DescribedCall(this.core.deadline(options), description), options)
  }

  /** Resolves once the client has a topology. Rejects like any step that could not be sent in time. */
  async locate(method: Method, options: CallOptions | undefined): Promise<void> {
    if (this.core.router.hasTopology) return
    await this.send(new TopologyWait(method, this.region, this.core.deadline(options).deadlineMs), options)
  }

  /** Returns the limits for sending a call of many keys in portions. @throws CacheError INVALID_ARGUMENT */
  portionLimits(options: CallOptions | undefined): PortionLimits {
    const { pending, scheduler } = this.core
    return { pending, scheduler, timeoutMs: this.core.timeoutMs(options) }
  }

  /** A copy of the error that names the call. */
  failure(error: unknown, method: string, key?: string): CacheError {
    return errorOfCall(toCacheError(error), { operation: method, key })
  }

  #runInstrumented<T, O extends CallOptions>(
    method: Method,
    key: string | undefined,
    uncheckedOptions: O | null | undefined,
    run: Run<T, O>,
  ): Promise<T> {
    const runCall = (): Promise<T> => this.#run(method, key, uncheckedOptions, run)
    const runWithObserver = (): Promise<T> =>
      this.#observer?.call({ method, region: this.region.name, key }, runCall) ?? runCall()
    return this.meter.tryCountUntimed() ? runWithObserver() : this.meter.time(method, runWithObserver)
  }

  #run<T, O extends CallOptions>(
    method: Method,
    key: string | undefined,
    uncheckedOptions: O | null | undefined,
    run: Run<T, O>,
  ): Promise<T> {
    try {
      const options = this.core.options.check(method, uncheckedOptions)
      if (this.core.router.hasTopology || !NEEDS_TOPOLOGY.has(method)) return run(options)
      return this.#runAfterTopology(method, key, options, run)
    } catch (error) {
      const done = COUNTS_PROGRESS.has(method) ? 0 : undefined
      const callError = errorOfCall(toCacheError(error), { operation: method, key, done })
      this.core.meter.recordError(callError.code)
      return Promise.reject(withStackAbove(callError, this.#run))
    }
  }

  async #runAfterTopology<T, O extends CallOptions>(
    method: Method,
    key: string | undefined,
    options: O | undefined,
    run: Run<T, O>,
  ): Promise<T> {
    try {
      await this.locate(method, options)
    } catch (error) {
      return rejectWithCallers(this.failure(error, method, key))
    }
    return this.#run(method, key, options, run)
  }
}

/** A step that sends nothing and only waits for a topology. The router retries and refuses it like any other step. */
class TopologyWait extends OneCall<void> implements Call {
  readonly isWrite = false
  readonly readKind = ReadCode.primary
  readonly lane = 'operations'
  readonly slots = 1
  readonly operation: string
  readonly #region: RegionHandle

  constructor(operation: string, region: RegionHandle, deadlineMs: number) {
    super(deadlineMs, undefined)
    this.operation = operation
    this.#region = region
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, 0)
  }

  onLocated(): void {
    this.resolve()
  }

  encode(): void {}

  result(): void {}
}
