/** Starts calls: checks their options, watches their signal, submits them, and names them in their errors. */

import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { ClientCore } from '../client-core.ts'
import { CallOptionsCheck, type Method } from '../options/call-options.ts'
import { type CallOptions, parseTimeoutMs } from '../options/client-options.ts'
import { watchSignal } from './call.ts'
import { errorOfCall, withStackAbove } from './call-error.ts'
import type { Call } from './pending.ts'
import type { Pace } from './portions.ts'
import { checkSignal } from './signals.ts'

/** A call that can be submitted and awaited. */
export interface Startable<T> extends Call {
  readonly promise: Promise<T>
  readonly slots: number
  readonly settled: boolean
  onSettled: (() => void) | undefined
  isAwaited: boolean
  /** Calls of several operations submit them on their own. */
  submit?(): void
}

/** Shared by all regions of a client. */
export class CallStarter {
  readonly core: ClientCore
  /** Lets calls of many keys pause. */
  readonly scheduler: Scheduler
  readonly #options = new CallOptionsCheck()

  constructor(core: ClientCore) {
    this.core = core
    this.scheduler = core.scheduler
  }

  /** Returns the options to use. @throws CacheError INVALID_ARGUMENT that says what to write instead. */
  check<O extends object>(method: Method, given: O | null | undefined): O | undefined {
    const options = this.#options.check(method, given)
    const signal = (options as CallOptions | undefined)?.signal
    if (signal !== undefined) checkSignal(signal)
    return options
  }

  /** For `context.set` of loaders. */
  readonly checkLoaded = <O extends object>(given: O): O | undefined => this.check('context.set', given)

  /** How a call of many keys is sent. @throws CacheError INVALID_ARGUMENT. */
  pace(options: CallOptions | undefined): Pace {
    const { pending, settings } = this.core
    const timeoutMs = options?.timeout === undefined ? settings.timeoutMs : parseTimeoutMs(options.timeout)
    return { pending, scheduler: this.scheduler, timeoutMs }
  }

  /** Creates a call and submits it. Invalid arguments reject the promise instead of throwing. */
  start<T, O extends CallOptions>(
    method: Method,
    key: string | undefined,
    given: O | null | undefined,
    make: (options: O | undefined) => Startable<T>,
  ): Promise<T> {
    let call: Startable<T>
    let signal: AbortSignal | undefined
    try {
      const options = this.check(method, given)
      signal = options?.signal
      call = make(options)
    } catch (error) {
      return Promise.reject(withStackAbove(this.failure(error, method, key), this.start))
    }
    if (signal !== undefined) watchSignal(call, signal, this.core)
    if (call.submit !== undefined) call.submit()
    else if (!call.isSettled(0)) this.core.router.submit(call, 0)
    call.isAwaited = true
    return call.settled ? this.core.turns.answer(call.promise, this.core.clock.exactMs()) : call.promise
  }

  /** The error of a call that ended before it was submitted. */
  failure(error: unknown, method: string, key?: string): CacheError {
    return errorOfCall(toCacheError(error), { operation: method, key })
  }
}
