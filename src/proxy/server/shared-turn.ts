/**
 * Starts the commands of all connections together, so that they are sent to the nodes in shared frames. This saves
 * socket writes, which take about half of a proxy's time.
 *
 * No timer is involved. The class collects tasks until an event-loop turn adds no new task, but for at most `TURNS_MAX`
 * turns.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'

const TURNS_MAX = 5

export class SharedTurn {
  readonly #scheduler: Scheduler
  readonly #tasks: (() => void)[] = []

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  add(task: () => void): void {
    if (this.#tasks.push(task) === 1) this.#wait(TURNS_MAX, 0)
  }

  #wait(turnsLeft: number, knownCount: number): void {
    this.#scheduler.nextTurn(() => {
      const count = this.#tasks.length
      if (turnsLeft > 1 && count > knownCount) this.#wait(turnsLeft - 1, count)
      else for (const task of this.#tasks.splice(0)) task()
    })
  }
}
