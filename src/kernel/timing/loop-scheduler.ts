/**
 * A scheduler that detects event-loop starvation. An endless chain of promises and end-of-turn tasks would keep timers
 * and sockets from being served. Code that answers in-process calls can form such a chain, so it checks `isLoopHeld`
 * and yields to the event loop when necessary.
 */

import type { Scheduler } from '../scheduler.ts'

export interface LoopScheduler extends Scheduler {
  /** Returns whether the current event-loop turn has lasted 5 ms. Schedulers on virtual time omit this method. */
  isLoopHeld?(): boolean
}

/** Runs `task` at the end of this event-loop turn, or in the next turn if this turn has lasted too long. */
export function soon(scheduler: LoopScheduler, task: () => void): void {
  if (scheduler.isLoopHeld?.() === true) scheduler.nextTurn(task)
  else scheduler.endOfTurn(task)
}
