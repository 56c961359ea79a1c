/** Lets timers and sockets run while an application awaits one answer after the other from this process's own memory. */

import type { LoopScheduler } from '../../kernel/loop-scheduler.ts'

/** How often to ask how long the turn has lasted, in milliseconds. */
const LOOK_MS = 1

export class LoopTurns {
  readonly #scheduler: LoopScheduler
  #lookMs = 0
  #next: Promise<void> | undefined

  constructor(scheduler: LoopScheduler) {
    this.#scheduler = scheduler
  }

  /** Whether the event loop has not turned for too long. */
  isHeld(nowMs: number): boolean {
    if (nowMs < this.#lookMs) return false
    if (this.#scheduler.isLoopHeld?.() === true) return true
    this.#lookMs = nowMs + LOOK_MS
    return false
  }

  /** Resolves to the answer: at once, or in the next turn if this one has lasted too long. */
  answer<T>(answer: T | Promise<T>, nowMs: number): Promise<T> {
    if (!this.isHeld(nowMs)) return Promise.resolve(answer)
    this.#next ??= new Promise((resolve) =>
      this.#scheduler.nextTurn(() => {
        this.#next = undefined
        resolve()
      }),
    )
    return Promise.allSettled([answer, this.#next]).then(() => answer)
  }
}
