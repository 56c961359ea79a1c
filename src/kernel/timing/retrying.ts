/** Retries idempotent work with backoff, for longer than the timeout of a single client call. */

import { CacheError, throwIfAborted } from '../errors.ts'
import type { Random } from '../random.ts'
import type { Scheduler } from '../scheduler.ts'
import { type Backoff, backoffMs } from './backoff.ts'
import { sleep } from './sleep.ts'

export interface Retry extends Backoff {
  /**
   * Returns whether to retry after this error.
   * @param retries the number of earlier retries
   */
  goesOn(error: CacheError, retries: number): boolean
}

/** Returns whether a call failed because the cluster was unavailable. Such a call may still have taken effect. */
export function isOutage({ retryable, code }: CacheError): boolean {
  return retryable || code === 'OUTCOME_UNKNOWN'
}

/**
 * Calls `attempt` until it succeeds or `retry` gives up.
 * @throws the error of the last attempt, or CacheError ABORTED once the signal has aborted
 */
export async function retrying<T>(
  { scheduler, random }: { readonly scheduler: Scheduler; readonly random?: Random },
  retry: Retry,
  signal: AbortSignal | undefined,
  attempt: () => Promise<T>,
): Promise<T> {
  throwIfAborted(signal)
  for (let retries = 0; ; retries++) {
    try {
      return await attempt()
    } catch (error) {
      if (!(error instanceof CacheError && retry.goesOn(error, retries))) throw error
      await sleep(scheduler, backoffMs(retry, retries, random), signal)
    }
  }
}
