/**
 * Implements `tryAfterRead` of kernel/scheduler.ts, which runs a task right after the current socket read if no other
 * socket is likely to be waiting.
 *
 * Node.js does not reveal whether other sockets are ready to be read. This class therefore samples some calls of
 * `tryAdd`, and watches whether another socket is read in the same event-loop turn. `tryAdd` accepts tasks as long as
 * such reads are rare.
 */

import { TaskList } from '../../kernel/timing/task-list.ts'

/**
 * Every 11th to 17th call of `tryAdd` is sampled, to see whether another socket read follows in the same event-loop
 * turn. The interval varies, because a fixed interval could happen to sample only the last read of each turn.
 */
const SAMPLE_INTERVAL = { min: 11, max: 17 } as const
/**
 * These constants define the score that decides whether a task, such as sending an acknowledgement, may run right after
 * a socket read. Running the task at once is cheaper, but if more sockets are ready, waiting lets their work be
 * batched. Each sampled event-loop turn adds 1 to the score, and each further socket read in that turn subtracts
 * OTHER_READ_PENALTY, so a high score means that most turns read only one socket. `tryAdd` accepts tasks only while the
 * score is at least ACCEPTING_SCORE_MIN.
 */
const OTHER_READ_PENALTY = 4
const SCORE_MAX = 16
const ACCEPTING_SCORE_MIN = 6

export class ReadTasks {
  readonly #tasks = new TaskList()
  #isReading = false
  #isSampling = false
  #interval: number = SAMPLE_INTERVAL.min
  #requestsUntilSample = 0
  #score = 0
  readonly #endSample = (): void => {
    this.#isSampling = false
  }

  /** Wraps a socket's read callback, so that the tasks accepted during the callback run right after it returns. */
  around<A, B>(onRead: (a: A, b: B) => void): (a: A, b: B) => void {
    return (a, b) => {
      if (this.#isReading) return onRead(a, b)
      if (this.#isSampling) this.#score = Math.max(0, this.#score - OTHER_READ_PENALTY)
      this.#isReading = true
      try {
        onRead(a, b)
      } finally {
        this.#isReading = false
        this.#runTasks()
      }
    }
  }

  tryAdd(task: () => void): boolean {
    if (!this.#isReading) return false
    if (!this.#isSampling && --this.#requestsUntilSample <= 0) {
      this.#interval = this.#interval < SAMPLE_INTERVAL.max ? this.#interval + 1 : SAMPLE_INTERVAL.min
      this.#requestsUntilSample = this.#interval
      this.#score = Math.min(SCORE_MAX, this.#score + 1)
      this.#isSampling = true
      setImmediate(this.#endSample)
    }
    if (this.#score < ACCEPTING_SCORE_MIN) return false
    this.#tasks.add(task)
    return true
  }

  /** Runs the queued tasks. If a task throws, the remaining tasks still run. */
  #runTasks(): void {
    if (this.#tasks.length === 0) return
    try {
      this.#tasks.runFirst()
    } finally {
      this.#runTasks()
    }
  }
}

export const readTasks: ReadTasks = new ReadTasks()
