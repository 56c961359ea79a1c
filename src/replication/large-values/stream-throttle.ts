/**
 * Throttles the transfer of large values, so that they do not delay small operations.
 *
 * A transfer at full speed keeps every process on its path busy, and a small operation then waits for a CPU core at
 * each hop. So while small operations arrive, each stream sends STEP_BYTES of large values and then pauses for
 * PAUSE_MS. Backpressure passes the slowdown on to clients.
 */

import type { Timer } from '../../kernel/scheduler.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'

/** The bytes that a stream sends between two pauses. They take less than a millisecond of work at either end. */
export const STEP_BYTES: number = 192 * 1024
const PAUSE_MS = 1

/** Throttles one stream, by pausing it after each step of STEP_BYTES. */
export class StreamThrottle {
  readonly #work: WorkScheduler
  readonly #resume: () => void
  #bytesInStep = 0
  #pauseTimer: Timer | undefined

  /** @param resume called whenever a pause ends */
  constructor(work: WorkScheduler, resume: () => void) {
    this.#work = work
    this.#resume = resume
  }

  /** Whether the stream is paused. It must then send nothing until `resume` is called. */
  get isPaused(): boolean {
    return this.#pauseTimer !== undefined
  }

  /** Counts bytes that were sent, and starts a pause if they complete a step while small operations arrive. */
  spend(bytes: number): void {
    this.#bytesInStep += bytes
    if (this.#bytesInStep < STEP_BYTES) return
    this.#bytesInStep = 0
    if (this.#pauseTimer !== undefined || !this.#work.isShared) return
    this.#pauseTimer = this.#work.scheduler.after(PAUSE_MS, () => {
      this.#pauseTimer = undefined
      this.#resume()
    })
  }

  stop(): void {
    this.#pauseTimer?.cancel()
    this.#pauseTimer = undefined
  }
}
