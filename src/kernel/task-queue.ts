/**
 * Gives a few of those who have work their turn at a time. If all had theirs in the same turn of the event loop, whoever has little to
 * ask would wait for all of them.
 */

import type { Scheduler } from './scheduler.ts'

export class TaskQueue {
  readonly #scheduler: Pick<Scheduler, 'nextTurn'>
  readonly #width: number
  #waiting: (() => void)[] = []

  /** @param width how many tasks run in one turn of the event loop */
  constructor(scheduler: Pick<Scheduler, 'nextTurn'>, width = 1) {
    this.#scheduler = scheduler
    this.#width = width
  }

  /** Calls `work` when the scheduler gives the queue a turn, after those that wait already. */
  await(work: () => void): void {
    if (this.#waiting.push(work) === 1) this.#scheduler.nextTurn(this.#next)
  }

  readonly #next = (): void => {
    const waiting = this.#waiting
    const count = Math.min(this.#width, waiting.length)
    let done = 0
    try {
      while (done < count) waiting[done++]?.()
    } finally {
      this.#waiting = waiting.slice(done)
      if (this.#waiting.length > 0) this.#scheduler.nextTurn(this.#next)
    }
  }
}
