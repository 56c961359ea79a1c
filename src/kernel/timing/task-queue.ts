/**
 * Runs at most `width` queued tasks per event-loop turn. If all tasks ran in one turn, a small request would have to
 * wait for all of them.
 */

import type { Scheduler } from '../scheduler.ts'
import { TaskList } from './task-list.ts'

export class TaskQueue {
  readonly #scheduler: Pick<Scheduler, 'nextTurn'>
  readonly #width: number
  readonly #waiting = new TaskList()
  #isScheduled = false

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
    this.#waiting.add(work)
    if (!this.#isScheduled) this.#schedule()
  }

  #schedule(): void {
    this.#isScheduled = this.#waiting.length > 0
    if (this.#isScheduled) this.#scheduler.nextTurn(this.#next)
  }

  readonly #next = (): void => {
    try {
      for (let left = Math.min(this.#width, this.#waiting.length); left > 0; left--) this.#waiting.runFirst()
    } finally {
      this.#schedule()
    }
  }
}
