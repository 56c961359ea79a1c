/**
 * Lets `close` wait for the removals and releases of locks that were already called. Dropping them would leave an old
 * value in the cluster, or a lock that nobody holds.
 *
 * A delete of one key costs nothing here, because `close` finds it among the pending writes of the call order.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/timing/sleep.ts'
import type { CallOrder } from '../order/call-order.ts'

export class CalledRemovals {
  /** False in a client that acts for others, such as the proxy's. Their next write may go through another client. */
  repeatsFailures = true
  readonly #ends = new Set<Promise<void>>()

  /** Makes `close` wait for the promise, and returns it. */
  track<T>(removal: Promise<T>): Promise<T> {
    const forget = (): void => void this.#ends.delete(end)
    const end = removal.then(forget, forget)
    this.#ends.add(end)
    // A new promise, because the handler above would hide a rejection that the application does not handle.
    return removal.then()
  }

  /** Resolves once all removals have ended, or after `limitMs`. Returns undefined if there is nothing to wait for. */
  whenEnded(order: CallOrder, scheduler: Scheduler, limitMs: number): Promise<void> | undefined {
    const deletes = order.pendingWrites().filter(({ hasEnded, entries }) => !hasEnded && entries.length === 0)
    if (limitMs <= 0 || deletes.length + this.#ends.size === 0) return undefined
    const wait = async (): Promise<void> => {
      await Promise.all(deletes.map((write) => write.until('hasEnded')))
      // A removal that fails meanwhile adds its repeat.
      while (this.#ends.size > 0) await Promise.all(this.#ends)
    }
    return within(scheduler, limitMs, wait(), () => {})
  }
}
