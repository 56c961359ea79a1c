/**
 * Lets a burst of calls share readings of the clock, because a reading costs up to a tenth of the CPU time of a batched
 * call.
 *
 * The first readings of each event-loop turn are not shared. The application may compute for seconds between two calls,
 * and an old reading would give the later call a deadline that has already passed. After those first readings, each
 * reading is reused a limited number of times.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'

/** The reset is scheduled only after so many readings, so that most turns with a single call schedule nothing. */
const READINGS_BEFORE_RESET = 24
const EXACT_READINGS_PER_TURN_MIN = 16
const REUSES_PER_READING_MAX = 64

export class TurnClock {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  #nowMs = 0
  #usesLeft = 0
  /** How often the underlying clock was read since the last reset. */
  #readings = 0
  readonly #resetForNextTurn = (): void => {
    this.#readings = 0
    this.#usesLeft = 0
  }

  constructor(clock: Clock, scheduler: Scheduler) {
    this.#clock = clock
    this.#scheduler = scheduler
  }

  /** Monotonic milliseconds, read now. */
  exactMs(): number {
    return this.#clock.monotonicMs()
  }

  /** Monotonic milliseconds, read in this turn. */
  nowMs(): number {
    if (this.#usesLeft-- > 0) return this.#nowMs
    this.#nowMs = this.#clock.monotonicMs()
    if (this.#readings++ === READINGS_BEFORE_RESET) this.#scheduler.endOfTurn(this.#resetForNextTurn)
    const isBurst = this.#readings >= READINGS_BEFORE_RESET + EXACT_READINGS_PER_TURN_MIN
    this.#usesLeft = isBurst ? REUSES_PER_READING_MAX : 0
    return this.#nowMs
  }
}
