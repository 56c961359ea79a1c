/**
 * Runs at most `width` queued tasks per event-loop turn. If all tasks ran in one turn, a small request would have to
 * wait for all of them.
 */

import type { Scheduler } from '../scheduler.ts'

export class TaskQueue {
  readonly #scheduler: Pick<Scheduler, 'nextTurn'>
  readonly #width: number
  #waiting: (() => void)[] = []

  /** @param width how many tasks run in one turn of the event loop */
  constructor(scheduler: Pick<Scheduler, 'nextTurn'>, width = 1) {
    this.#scheduler = scheduler
    this.#width = width
  }

  get length(): number {
    return this.#waiting.length
  }

  /** Queues `work` to run in a later event-loop turn, after the tasks that are already queued. */
  enqueue(work: () => void): void {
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
