/** The connections, the clock and the option checks that all parts of the admin client share. */

import type { Clock } from '../kernel/clock.ts'
import { invalidArgument } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { EveryNode } from './every-node.ts'

export interface AdminLink {
  readonly nodes: EveryNode
  readonly clock: Clock
  readonly scheduler: Scheduler
}

/** Options of a call that may wait for work in the cluster. */
export interface WaitOptions<Progress> {
  /** Whether to wait until the work is done. The wait ends with TIMEOUT if the work makes no progress. */
  readonly wait?: boolean | undefined
  /** Aborting this signal ends the wait with ABORTED. The work in the cluster continues. */
  readonly signal?: AbortSignal | undefined
  /**
   * Called once or twice a second during the wait. `causes` lists the reasons why the work is delayed, and is empty if
   * nothing delays it.
   */
  readonly onProgress?: ((progress: Progress, causes: readonly string[]) => void) | undefined
}

export const WAIT_OPTIONS: readonly string[] = ['wait', 'signal', 'onProgress']

/**
 * Checks that `value` is an array of strings. Protobuf encoding would turn a plain string into an empty list, which
 * selects everything.
 * @throws CacheError INVALID_ARGUMENT
 */
export function checkList(value: readonly string[], what: string): readonly string[] {
  if (Array.isArray(value) && value.every((one) => typeof one === 'string')) return value
  throw invalidArgument(`${what} must be an array of strings`)
}
