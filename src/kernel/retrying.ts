/** Repeats work that is harmless to repeat, for longer than a single call of the client waits. */

import { type Backoff, backoffMs } from './backoff.ts'
import { CacheError, throwIfAborted } from './errors.ts'
import type { Random } from './random.ts'
import type { Scheduler } from './scheduler.ts'
import { sleep } from './sleep.ts'

export interface Retry extends Backoff {
  /** Whether another attempt follows this error. @param retries how many came before */
  goesOn(error: CacheError, retries: number): boolean
}

/** Whether the cluster was unavailable for a call, which may or may not have taken effect. */
export function isOutage({ retryable, code }: CacheError): boolean {
  return retryable || code === 'OUTCOME_UNKNOWN'
}

/** @throws the error of the last attempt, or CacheError ABORTED once the signal has fired */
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
