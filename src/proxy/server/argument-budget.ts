/**
 * Limits the arguments of the running commands of all connections. A running command takes many times the memory of its words.
 *
 * Invariants:
 * - Connections that find no room wait in one queue, so a command with many arguments cannot starve.
 * - When it is a connection's turn, it begins its whole pipeline window. With one command per turn, a pipeline would need a pass
 *   through the queue for each command. The limit is therefore exceeded by at most one window (connection.ts).
 */

import type { Scheduler } from '../../kernel/scheduler.ts'
import { RUNNING_ARGUMENTS_MAX } from '../limits.ts'

/** Begins the commands of a connection that has waited. It also identifies that connection. */
type Resume = () => void

export class ArgumentBudget {
  readonly #scheduler: Scheduler
  /** The waiting connections in their order, each with the number of arguments that it needs first. */
  readonly #waiting = new Map<Resume, number>()
  #free = RUNNING_ARGUMENTS_MAX
  #resuming: Resume | undefined
  #isResumeDue = false

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /** If this returns false, `resume` is called when there is room. A connection that asks again keeps its place in the queue. */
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
