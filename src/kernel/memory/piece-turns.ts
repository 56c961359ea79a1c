/**
 * Lets the streams that wait for room in the budget (connection-budget.ts) send pieces within their allowance, while
 * stalled connections hold it. The streams take turns in the order in which they ask.
 *
 * A compressed value is expanded again for each piece, and that memory is freed only after the turn of the event loop.
 * So each turn does a limited amount of work.
 */

import type { Scheduler } from '../scheduler.ts'

const BYTES_PER_TURN = 2 * 1024 * 1024

/** Sends one piece, and returns how many bytes it has built for that. */
export type SendPiece = () => number

export class PieceTurns {
  readonly #scheduler: Scheduler
  readonly #asking = new Set<SendPiece>()
  #isOpen = false
  #isScheduled = false

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /** Calls `sendPiece` once, as soon as pieces are allowed and its turn has come. */
  ask(sendPiece: SendPiece): void {
    this.#asking.add(sendPiece)
    this.#schedule()
  }

  withdraw(sendPiece: SendPiece): void {
    this.#asking.delete(sendPiece)
  }

  allow(isOpen: boolean): void {
    this.#isOpen = isOpen
    this.#schedule()
  }

  #schedule(): void {
    if (!this.#isOpen || this.#isScheduled || this.#asking.size === 0) return
    this.#isScheduled = true
    this.#scheduler.nextTurn(() => {
      let bytes = 0
      for (const sendPiece of this.#asking) {
        if (bytes >= BYTES_PER_TURN || !this.#isOpen) break
        this.#asking.delete(sendPiece)
        bytes += sendPiece()
      }
      this.#isScheduled = false
      this.#schedule()
    })
  }
}
