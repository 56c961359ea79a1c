/** Waiting in async functions. */

import { abortedError } from './errors.ts'
import type { Scheduler } from './scheduler.ts'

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
