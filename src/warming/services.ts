/** The services that all components of a warmer share. */

import type { Cache } from '../client/cache.ts'
import type { NotStored } from '../client/connection/connection-status.ts'
import type { Clock } from '../kernel/clock.ts'
import type { Random } from '../kernel/random.ts'
import type { Scheduler } from '../kernel/scheduler.ts'

export interface Services {
  /** The region that is warmed. */
  readonly cache: Cache
  /** The region in which scheduled and predictive jobs keep their locks and their state. */
  readonly state: Cache
  readonly clock: Clock
  /** The scheduler for waits within a run. Its timers keep the process alive. */
  readonly scheduler: Scheduler
  /** The scheduler for waits between runs. Its timers do not keep the process alive. */
  readonly background: Scheduler
  readonly random: Random
  /** The listeners through which running batches receive the client's `notStored` events. */
  readonly notStored: Set<(what: NotStored) => void>
  /** Reports the failure of a background job, which has no caller to receive the error. Never throws. */
  report(error: unknown, job: string): void
}

/** Work that a warmer does in the background. */
export interface WarmingJob {
  /** Stops the job and aborts its current run. Resolves once that run has ended. */
  stop(): Promise<void>
}

/** Aborts `controller` when any of the signals aborts. Returns a function that removes the listeners. */
export function follow(
  controller: AbortController,
  signals: readonly (AbortSignal | undefined)[],
): () => void {
  const abort = (): void => controller.abort(signals.find((signal) => signal?.aborted)?.reason)
  for (const signal of signals) signal?.addEventListener('abort', abort)
  if (signals.some((signal) => signal?.aborted)) abort()
  return () => {
    for (const signal of signals) signal?.removeEventListener('abort', abort)
  }
}

export function whenAborted(signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve()
  return new Promise((resolve) => signal.addEventListener('abort', () => resolve(), { once: true }))
}
