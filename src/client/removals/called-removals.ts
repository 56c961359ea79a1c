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
  #runningCount = 0
  #onAllEnded: (() => void) | undefined

  /** Makes `close` wait for the promise, and settles like it. */
  async track<T>(removal: Promise<T>): Promise<T> {
    this.#runningCount++
    try {
      return await removal
    } finally {
      if (--this.#runningCount === 0) this.#onAllEnded?.()
    }
  }

  /** Resolves once all removals have ended, or after `limitMs`. Returns undefined if there is nothing to wait for. */
  whenEnded(order: CallOrder, scheduler: Scheduler, limitMs: number): Promise<void> | undefined {
    const deletes = order.pendingWrites().filter(({ hasEnded, entries }) => !hasEnded && entries.length === 0)
    if (limitMs <= 0 || deletes.length + this.#runningCount === 0) return undefined
    const wait = async (): Promise<void> => {
      await Promise.all(deletes.map((write) => write.until('hasEnded')))
      // This is checked only now, because a delete that has failed meanwhile has added its repeat.
      if (this.#runningCount === 0) return
      const { promise, resolve } = Promise.withResolvers<void>()
      this.#onAllEnded = resolve
      await promise
    }
    return within(scheduler, limitMs, wait(), () => {})
  }
}
