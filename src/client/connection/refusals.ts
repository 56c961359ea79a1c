/**
 * Rejects calls without sending them. An application that awaits such calls in a loop would hold the event loop, and
 * the client could never reconnect. So from time to time a rejection waits for the next turn.
 */

import type { CacheError } from '../../kernel/errors.ts'
import type { LoopScheduler } from '../../kernel/timing/loop-scheduler.ts'
import type { Call } from '../calls/pending.ts'

/**
 * In a simulation, one rejection in this many waits for 1 ms. Otherwise a loop of calls would stop the virtual clock.
 */
const REJECTIONS_PER_PAUSE = 1_000
/** The most rejections that are deferred at a time. Further calls are rejected at once. */
const DEFERRED_MAX = 65_536

interface Refusal {
  readonly call: Call
  readonly slot: number
  readonly error: CacheError
}

export class Refusals {
  readonly #scheduler: LoopScheduler
  #deferredRefusals: Refusal[] = []
  #rejectionCount = 0

  constructor(scheduler: LoopScheduler) {
    this.#scheduler = scheduler
  }

  refuse(call: Call, slot: number, error: CacheError): void {
    const isFirst = this.#deferredRefusals.length === 0
    if ((isFirst && !this.#shouldYield()) || this.#deferredRefusals.length >= DEFERRED_MAX) {
      call.reject(slot, error)
      return
    }
    this.#deferredRefusals.push({ call, slot, error })
    if (!isFirst) return
    const flush = (): void => {
      const refusals = this.#deferredRefusals
      this.#deferredRefusals = []
      for (const refusal of refusals) refusal.call.reject(refusal.slot, refusal.error)
    }
    if (this.#scheduler.isLoopHeld === undefined) this.#scheduler.after(1, flush)
    else this.#scheduler.nextTurn(flush)
  }

  #shouldYield(): boolean {
    if (this.#scheduler.isLoopHeld !== undefined) return this.#scheduler.isLoopHeld()
    return ++this.#rejectionCount % REJECTIONS_PER_PAUSE === 0
  }
}
