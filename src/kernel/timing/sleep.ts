/** Promise-based helpers for delays and timeouts. */

import { abortedError } from '../errors.ts'
import type { Scheduler } from '../scheduler.ts'

/** Resolves after the delay. @throws CacheError ABORTED as soon as the signal fires */
export function sleep(scheduler: Scheduler, delayMs: number, signal?: AbortSignal): Promise<void> {
  if (signal?.aborted === true) return Promise.reject(abortedError(signal))
  return new Promise((resolve, reject) => {
    const abort = (): void => {
      timer.cancel()
      reject(abortedError(signal))
    }
    const timer = scheduler.after(delayMs, () => {
      signal?.removeEventListener('abort', abort)
      resolve()
    })
    signal?.addEventListener('abort', abort, { once: true })
  })
}

/** Lets the event loop do other work. */
export function nextTurn(scheduler: Scheduler): Promise<void> {
  return new Promise((resolve) => scheduler.nextTurn(resolve))
}

/** Settles like `work`, or with the result of `late()` if `limitMs` passes first. A timeout does not stop `work`. */
export function within<T>(
  scheduler: Scheduler,
  limitMs: number,
  work: Promise<T>,
  late: () => T | Promise<T>,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = scheduler.after(limitMs, () => resolve(late()))
    work.then(resolve, reject).finally(() => timer.cancel())
  })
}
