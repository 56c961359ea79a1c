/**
 * How much of one client's work a node does before others have their turn: so many operations, or so much time. Most operations take
 * microseconds, so the clock is read only after those that may take longer.
 */

import type { Clock } from '../kernel/clock.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { specOf } from '../wire/operation-specs.ts'

const OPERATIONS_MAX = 2048
const MS_MAX = 5

export class TimeSlice {
  readonly #clock: Clock
  #left = 0
  #endsMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isOver(): boolean {
    return this.#left <= 0
  }

  /** @returns the monotonic time */
  begin(): number {
    const nowMs = this.#clock.monotonicMs()
    this.#left = OPERATIONS_MAX
    this.#endsMs = nowMs + MS_MAX
    return nowMs
  }

  /** An operation was read. */
  counts(): void {
    this.#left--
  }

  carriedOut(opcode: number): void {
    if (specOf(opcode).isSlow && this.#clock.monotonicMs() >= this.#endsMs) this.#left = 0
  }
}

/**
 * Gives one client with more work its turn at a time. If all had theirs in the same turn of the event loop, whoever has little to ask
 * would wait for all of them.
 */
export class Turns {
  readonly #scheduler: Scheduler
  readonly #waiting: (() => void)[] = []

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /** Calls `work` in a later turn, after those that wait already. */
  await(work: () => void): void {
    this.#waiting.push(work)
    if (this.#waiting.length === 1) this.#scheduler.nextTurn(this.#next)
  }

  readonly #next = (): void => {
    const [work] = this.#waiting
    try {
      work?.()
    } finally {
      this.#waiting.shift()
      if (this.#waiting.length > 0) this.#scheduler.nextTurn(this.#next)
    }
  }
}
