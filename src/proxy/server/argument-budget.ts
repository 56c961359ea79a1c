/**
 * Limits the total number of arguments of all running commands, across all connections. The limit is needed because a
 * running command uses many times more memory than its arguments alone.
 *
 * Invariants:
 * - When the budget is exhausted, connections wait in a single queue, so a command with many arguments cannot starve.
 * - When a connection's turn comes, it may start as many commands as its own concurrency limit allows (connection.ts).
 *   Otherwise a pipeline would have to queue again for every command. Only the commands started in such a turn can
 *   exceed the budget.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'
import { RUNNING_ARGUMENTS_MAX } from '../limits.ts'

/**
 * A callback that starts the commands of a waiting connection. The callback also identifies the connection in the
 * queue.
 */
type Resume = () => void

export class ArgumentBudget {
  readonly #scheduler: Scheduler
  /** The queue of waiting connections, each with the number of arguments of its next command. */
  readonly #waiting = new Map<Resume, number>()
  #free = RUNNING_ARGUMENTS_MAX
  #resuming: Resume | undefined
  #isResumeDue = false

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /**
   * Tries to reserve `count` arguments. On failure, returns false and calls `resume` when the budget has room. A
   * connection that asks again keeps its place in the queue.
   */
  tryReserve(count: number, resume: Resume): boolean {
    const isGranted = resume === this.#resuming || (this.#waiting.size === 0 && count <= this.#free)
    if (isGranted) this.#free -= count
    else this.#waiting.set(resume, count)
    return isGranted
  }

  release(count: number): void {
    this.#free += count
    this.#resumeSoon()
  }

  leaveQueue(resume: Resume): void {
    if (this.#waiting.delete(resume)) this.#resumeSoon()
  }

  #resumeSoon(): void {
    if (this.#isResumeDue || this.#waiting.size === 0) return
    this.#isResumeDue = true
    this.#scheduler.nextTurn(() => {
      this.#isResumeDue = false
      for (const [resume, count] of this.#waiting) {
        if (count > this.#free) break
        this.#waiting.delete(resume)
        this.#resuming = resume
        resume()
      }
      this.#resuming = undefined
    })
  }
}
