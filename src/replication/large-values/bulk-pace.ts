/**
 * Throttles the transfer of large values, so that they do not delay small operations.
 *
 * A transfer at full speed keeps every process on its path busy, and a small operation then waits for a CPU core at
 * each hop. So while small operations arrive, each stream sends STEP_BYTES of large values and then pauses for
 * PAUSE_MS. Backpressure passes the slowdown on to clients.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'

/** The bytes that a stream sends between two pauses. They take less than a millisecond of work at either end. */
export const STEP_BYTES: number = 192 * 1024
const PAUSE_MS = 1
/** Without small operations for this long, large values are not slowed down. */
const QUIET_MS = 100

export class BulkPace {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  #lastSmallOperationMs = Number.NEGATIVE_INFINITY
  #waitCount = 0

  constructor(clock: Clock, scheduler: Scheduler) {
    this.#clock = clock
    this.#scheduler = scheduler
  }

  /** Records that small operations have arrived. */
  recordSmallOperation(nowMs: number = this.#clock.monotonicMs()): void {
    this.#lastSmallOperationMs = nowMs
  }

  /** Records that small operations have to wait for another turn of the event loop. */
  recordWait(): void {
    this.#waitCount++
  }

  /** How often small operations had to wait for another turn of the event loop. */
  get waits(): number {
    return this.#waitCount
  }

  /** Time since the last small operation; infinite if there was none. */
  get quietMs(): number {
    return this.#clock.monotonicMs() - this.#lastSmallOperationMs
  }

  /** Whether small operations arrived recently, so that bulk work has to share the CPU with them. */
  get isShared(): boolean {
    return this.quietMs < QUIET_MS
  }

  /** Creates the throttle of one stream. `resume` is called whenever a pause ends. */
  createThrottle(resume: () => void): StreamThrottle {
    return new StreamThrottle(this, this.#scheduler, resume)
  }
}

/** Throttles one stream, by pausing it after each step of STEP_BYTES. */
export class StreamThrottle {
  readonly #pace: BulkPace
  readonly #scheduler: Scheduler
  readonly #resume: () => void
  #bytesInStep = 0
  #pauseTimer: Timer | undefined

  constructor(pace: BulkPace, scheduler: Scheduler, resume: () => void) {
    this.#pace = pace
    this.#scheduler = scheduler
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
    if (this.#pauseTimer !== undefined || !this.#pace.isShared) return
    this.#pauseTimer = this.#scheduler.after(PAUSE_MS, () => {
      this.#pauseTimer = undefined
      this.#resume()
    })
  }

  stop(): void {
    this.#pauseTimer?.cancel()
    this.#pauseTimer = undefined
  }
}
