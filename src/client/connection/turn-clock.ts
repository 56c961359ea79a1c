/**
 * Lets a burst of calls share readings of the clock, because a reading costs up to a tenth of the CPU time of a batched
 * call.
 *
 * The first readings of each event-loop turn are exact: the application may compute for seconds between two calls, and
 * the second must not begin with a deadline that has passed. A burst reads the clock again from time to time.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'

const EXACT_READINGS = 16
const USES_MAX = 64

export class TurnClock {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  #nowMs = 0
  #usesLeft = 0
  /** How often the underlying clock was read in this event-loop turn. */
  #readings = 0
  readonly #expire = (): void => {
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
    if (this.#readings++ === 0) this.#scheduler.endOfTurn(this.#expire)
    this.#usesLeft = this.#readings < EXACT_READINGS ? 0 : USES_MAX
    return this.#nowMs
  }
}
