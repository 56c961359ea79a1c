/**
 * Slows down large values while small operations arrive.
 *
 * Without small operations, a large value is sent as fast as streams drain. It then keeps every process on its path
 * busy at once, and a small call waits for a CPU core at each hop. So while small operations arrive, each stream sends
 * STEP_BYTES of large values and then pauses for STEP_MS. A sender cannot send more than the receiver reads, so this
 * also slows down clients.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'

/** The bytes that a stream sends between two pauses. They take less than a millisecond of work at either end. */
export const STEP_BYTES: number = 192 * 1024
const STEP_MS = 1
/** Without small operations for this long, large values are not slowed down. */
const QUIET_MS = 100

export class BulkPace {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  #lastSmallMs = Number.NEGATIVE_INFINITY
  #waits = 0

  constructor(clock: Clock, scheduler: Scheduler) {
    this.#clock = clock
    this.#scheduler = scheduler
  }

  /** Records that small operations have arrived. */
  sawSmall(nowMs: number = this.#clock.monotonicMs()): void {
    this.#lastSmallMs = nowMs
  }

  /** Records that small operations have to wait for another turn of the event loop. */
  sawWait(): void {
    this.#waits++
  }

  /** How often small operations had to wait for another turn of the event loop. */
  get waits(): number {
    return this.#waits
  }

  /** Time since the last small operation; infinite if there was none. */
  get quietMs(): number {
    return this.#clock.monotonicMs() - this.#lastSmallMs
  }

  /** Whether small operations arrived recently, so that bulk work has to share the CPU with them. */
  get isShared(): boolean {
    return this.quietMs < QUIET_MS
  }

  /** Creates the throttle of one stream. `resume` is called whenever a pause ends. */
  steps(resume: () => void): BulkSteps {
    return new BulkSteps(this, this.#scheduler, resume)
  }
}

/** Throttles one stream, by pausing it after each step of STEP_BYTES. */
export class BulkSteps {
  readonly #pace: BulkPace
  readonly #scheduler: Scheduler
  readonly #resume: () => void
  #bytes = 0
  #pauseTimer: Timer | undefined

  constructor(pace: BulkPace, scheduler: Scheduler, resume: () => void) {
    this.#pace = pace
    this.#scheduler = scheduler
    this.#resume = resume
  }

  /** Whether the stream is paused. It must then send nothing until `resume` is called. */
  get isResting(): boolean {
    return this.#pauseTimer !== undefined
  }

  /** Counts bytes that were sent, and starts a pause if they complete a step while small operations arrive. */
  spend(bytes: number): void {
    this.#bytes += bytes
    if (this.#bytes < STEP_BYTES) return
    this.#bytes = 0
    if (this.#pauseTimer !== undefined || !this.#pace.isShared) return
    this.#pauseTimer = this.#scheduler.after(STEP_MS, () => {
      this.#pauseTimer = undefined
      this.#resume()
    })
  }

  stop(): void {
    this.#pauseTimer?.cancel()
    this.#pauseTimer = undefined
  }
}
