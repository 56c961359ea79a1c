/**
 * Implements `tryAfterRead` of kernel/scheduler.ts, which runs a task right after the current socket read.
 *
 * Node.js does not reveal whether further sockets are ready to be read. This class therefore samples some requests, and
 * watches for other reads in the rest of their event-loop turn. Tasks are accepted as long as few samples see another
 * read.
 */

/**
 * The number of requests between two samples cycles through this range. A fixed interval could always hit the last read
 * of an event-loop turn.
 */
const SAMPLE_INTERVAL = { min: 11, max: 17 } as const
/**
 * The amount by which the score drops for each further socket read during a sampled event-loop turn. Each sample raises
 * the score by 1.
 */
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
    this.#tasks.push(task)
    return true
  }

  /** Runs the queued tasks. If a task throws, the remaining tasks still run. */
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
