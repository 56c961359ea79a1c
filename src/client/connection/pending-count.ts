/**
 * Counts the pending operations of one client, and the calls that wait for something else, such as a loader. It keeps
 * the process alive while there are any.
 */

import type { ProcessHold } from '../../kernel/process-hold.ts'
import type { PendingBudget } from '../calls/pending.ts'
import type { PendingByPartition } from './pending-places.ts'

export class PendingCount implements PendingBudget, ProcessHold {
  bytes = 0
  readonly max: number
  readonly places: PendingByPartition | undefined
  readonly #processHold: ProcessHold | undefined
  #count = 0
  #waitingCallCount = 0

  /** @param hold undefined for a client whose sockets keep the process alive until it is closed */
  constructor(max: number, hold: ProcessHold | undefined, places?: PendingByPartition) {
    this.max = max
    this.places = places
    this.#processHold = hold
  }

  get count(): number {
    return this.#count
  }

  set count(count: number) {
    const previousCount = this.#count
    this.#count = count
    if (this.#processHold === undefined) return
    if (previousCount === 0 && count > 0) this.#processHold.hold()
    else if (previousCount > 0 && count === 0) this.#processHold.release()
  }

  get isIdle(): boolean {
    return this.#count === 0 && this.#waitingCallCount === 0
  }

  /** Keeps the process alive until `release`, for a call that waits for something other than an operation. */
  hold(): void {
    this.#waitingCallCount++
    this.#processHold?.hold()
  }

  release(): void {
    this.#waitingCallCount--
    this.#processHold?.release()
  }
}
