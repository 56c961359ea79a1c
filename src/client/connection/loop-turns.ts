/**
 * Yields to the event loop from time to time. Answers from this process's memory resolve without I/O, so an application
 * that awaits them in a loop would otherwise starve timers and sockets.
 */

import type { LoopScheduler } from '../../kernel/timing/loop-scheduler.ts'

/** The least time between two checks of the current event-loop turn's duration. */
const CHECK_INTERVAL_MS = 1

export class LoopTurns {
  readonly #scheduler: LoopScheduler
  #nextCheckMs = 0
  #nextTurn: Promise<void> | undefined

  constructor(scheduler: LoopScheduler) {
    this.#scheduler = scheduler
  }

  /** Whether the current event-loop turn has lasted too long. */
  isTurnTooLong(nowMs: number): boolean {
    if (nowMs < this.#nextCheckMs) return false
    if (this.#scheduler.isLoopHeld?.() === true) return true
    this.#nextCheckMs = nowMs + CHECK_INTERVAL_MS
    return false
  }

  /** Resolves to the answer: at once, or in the next turn if this one has lasted too long. */
  answer<T>(answer: T | Promise<T>, nowMs: number): Promise<T> {
    if (!this.isTurnTooLong(nowMs)) return Promise.resolve(answer)
    this.#nextTurn ??= new Promise((resolve) =>
      this.#scheduler.nextTurn(() => {
        this.#nextTurn = undefined
        resolve()
      }),
    )
    return Promise.allSettled([answer, this.#nextTurn]).then(() => answer)
  }
}
