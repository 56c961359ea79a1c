/**
 * A scheduler that detects event-loop starvation, in which an endless chain of promises and end-of-turn tasks keeps
 * timers, sockets and other callbacks from running. Code that answers calls within the process checks for starvation,
 * and then waits for the next event-loop turn.
 */

import type { Scheduler } from './scheduler.ts'

export interface LoopScheduler extends Scheduler {
  /** Returns whether the current event-loop turn has lasted 5 ms. Schedulers on virtual time omit this method. */
  isLoopHeld?(): boolean
}

/** Runs `task` at the end of this event-loop turn, or in the next turn if this turn has lasted too long. */
export function soon(scheduler: LoopScheduler, task: () => void): void {
  if (scheduler.isLoopHeld?.() === true) scheduler.nextTurn(task)
  else scheduler.endOfTurn(task)
}
