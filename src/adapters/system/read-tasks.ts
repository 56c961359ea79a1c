/**
 * Implements `tryAfterRead` of kernel/scheduler.ts.
 *
 * Node.js does not tell whether further sockets are ready. So a sample of the requests watches the rest of its event-loop
 * turn. Tasks are accepted while few of those samples see another read.
 */

/** The interval between samples cycles through this range. A fixed one could always hit the last read of a turn. */
const SAMPLE_INTERVAL = { min: 11, max: 17 } as const
/** Each sample raises the score by 1, and each other read that it sees lowers the score by this. */
const OTHER_READ_PENALTY = 4
const SCORE_MAX = 16
const ACCEPTING_SCORE_MIN = 6

export class ReadTasks {
  readonly #tasks: (() => void)[] = []
  #isReading = false
  #isSampling = false
  #interval: number = SAMPLE_INTERVAL.min
  #requestsUntilSample = 0
  #score = 0
  readonly #endSample = (): void => {
    this.#isSampling = false
  }

  /** Wraps the callback of a socket, so that accepted tasks run when it has returned. */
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
    this.#tasks.push(task)
    return true
  }

  /** A task that throws does not keep the others from running. */
  #runTasks(): void {
    if (this.#tasks.length === 0) return
    try {
      this.#tasks.shift()?.()
    } finally {
      this.#runTasks()
    }
  }
}

export const readTasks: ReadTasks = new ReadTasks()
