/**
 * Tracks the AbortSignals of pending calls. Any number of calls may share a signal; it gets one listener, removed when
 * the last of them has finished.
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'

/** Aborts a call with the `reason` of its signal. */
export type Abort = (reason: unknown) => void

interface Subscription {
  readonly aborts: Set<Abort>
  readonly listener: () => void
}

export class Signals {
  readonly #subscriptions = new Map<AbortSignal, Subscription>()

  /**
   * Calls `abort` when the signal fires. The signal must not have fired yet. @returns a function that stops watching.
   */
  watch(signal: AbortSignal, abort: Abort): () => void {
    const subscription = this.#subscriptions.get(signal) ?? this.#listen(signal)
    subscription.aborts.add(abort)
    return () => {
      subscription.aborts.delete(abort)
      if (subscription.aborts.size === 0) this.#removeListener(signal, subscription)
    }
  }

  #listen(signal: AbortSignal): Subscription {
    const aborts = new Set<Abort>()
    const listener = (): void => {
      this.#removeListener(signal, subscription)
      for (const abort of [...aborts]) abort(signal.reason)
    }
    const subscription = { aborts, listener }
    this.#subscriptions.set(signal, subscription)
    signal.addEventListener('abort', listener, { once: true })
    return subscription
  }

  #removeListener(signal: AbortSignal, subscription: Subscription): void {
    if (this.#subscriptions.get(signal) !== subscription) return
    this.#subscriptions.delete(signal)
    signal.removeEventListener('abort', subscription.listener)
  }
}

/** @throws CacheError INVALID_ARGUMENT. */
export function checkSignal(signal: unknown): void {
  if (signal === undefined || signal instanceof AbortSignal) return
  throw invalidArgument('signal must be an AbortSignal')
}

/** Returns the error of a call whose signal has fired with this reason. */
export function signalError(reason: unknown): CacheError {
  return new CacheError('ABORTED', 'the call was aborted by its signal', { cause: reason })
}

/** Settles like the promise, or rejects when the signal fires. The work is not cancelled, since others may await it. */
export function untilAborted<T>(promise: Promise<T>, signal: AbortSignal, signals: Signals): Promise<T> {
  return new Promise((resolve, reject) => {
    const stop = signals.watch(signal, (reason) => reject(signalError(reason)))
    promise.then(resolve, reject).finally(stop)
  })
}
