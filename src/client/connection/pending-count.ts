/**
 * Counts the pending operations of one client, and the calls that wait for something else, such as a loader. It keeps
 * the process alive while there are any.
 */

import type { ProcessHold } from '../../kernel/process-hold.ts'
import type { PendingBudget } from '../calls/pending.ts'
import type { PendingPlaces } from './pending-places.ts'

export class PendingCount implements PendingBudget, ProcessHold {
  bytes = 0
  readonly max: number
  readonly places: PendingPlaces | undefined
  readonly #hold: ProcessHold | undefined
  #count = 0
  #holds = 0

  /** @param hold undefined for a client whose sockets keep the process alive until it is closed */
  constructor(max: number, hold: ProcessHold | undefined, places?: PendingPlaces) {
    this.max = max
    this.places = places
    this.#hold = hold
  }

  get count(): number {
    return this.#count
  }

  set count(count: number) {
    const before = this.#count
    this.#count = count
    if (this.#hold === undefined) return
    if (before === 0 && count > 0) this.#hold.hold()
    else if (before > 0 && count === 0) this.#hold.release()
  }

  get isIdle(): boolean {
    return this.#count === 0 && this.#holds === 0
  }

  /** A call waits for something other than an operation, until `release`. */
  hold(): void {
    this.#holds++
    this.#hold?.hold()
  }

  release(): void {
    this.#holds--
    this.#hold?.release()
  }
}
