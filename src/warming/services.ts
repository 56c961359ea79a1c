/** What the parts of a warmer share. */

import type { Cache } from '../client/cache.ts'
import type { NotStored } from '../client/connection/connection-status.ts'
import type { Clock } from '../kernel/clock.ts'
import type { Random } from '../kernel/random.ts'
import type { Scheduler } from '../kernel/scheduler.ts'

export interface Services {
  /** The region that is warmed. */
  readonly cache: Cache
  /** The region with the locks and records of schedules and predictions. */
  readonly state: Cache
  readonly clock: Clock
  /** For waits within a run, which keep the process alive. */
  readonly scheduler: Scheduler
  /** For waits between runs, which do not. */
  readonly background: Scheduler
  readonly random: Random
  /** Batches under way that want the client's event `notStored`. */
  readonly notStored: Set<(what: NotStored) => void>
  /** Reports a failure that no caller gets. Never throws. */
  report(error: unknown, job: string): void
}

/** Work that a warmer does in the background. */
export interface WarmingJob {
  /** Ends the job, and aborts its run. Resolves once that has ended. */
  stop(): Promise<void>
}

/** Aborts `controller` when one of the signals fires. Returns the function that ends this. */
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
