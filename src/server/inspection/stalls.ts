/**
 * Notices that the event loop stood still, by a timer that runs while clients send requests.
 *
 * Requests wait in their sockets meanwhile, where nobody times them. Those that are read right after a stall count as
 * having arrived when it began, which is an upper bound of their wait.
 */

import type { Clock } from '../../kernel/clock.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../../kernel/scheduler.ts'

const TICK_MS = 50
/** A timer that fires at least this late indicates a stall. */
const LATE_MS = 25
/** The timer stops after this time without a request. */
const QUIET_MS = 2000

export class Stalls {
  readonly #scheduler: Scheduler
  readonly #timer: SleepingTimer
  #dueMs = Number.POSITIVE_INFINITY
  #requestMs = 0
  /** The start and the end of the last stall. */
  #fromMs = 0
  #untilMs = 0
  /** Whether the sockets may still hold requests that arrived during the last stall. */
  #isBehind = false

  constructor(clock: Clock, scheduler: Scheduler) {
    this.#scheduler = scheduler
    this.#timer = onDemand(scheduler, TICK_MS, () => {
      const nowMs = clock.monotonicMs()
      this.#detect(nowMs)
      const goesOn = this.#isBehind || nowMs - this.#requestMs < QUIET_MS
      this.#dueMs = goesOn ? nowMs + TICK_MS : Number.POSITIVE_INFINITY
      return goesOn
    })
  }

  /** Called when a request is read. @returns the earliest time at which the request may have arrived */
  arrival(nowMs: number): number {
    this.#requestMs = nowMs
    if (this.#dueMs === Number.POSITIVE_INFINITY) {
      this.#dueMs = nowMs + TICK_MS
      this.#timer.wake()
    }
    this.#detect(nowMs)
    return this.#isBehind ? this.#fromMs : nowMs
  }

  /** How much of the time since `sinceMs` the last stall took. */
  stalledMs(sinceMs: number, nowMs: number): number {
    this.#detect(nowMs)
    return Math.max(0, this.#untilMs - Math.max(sinceMs, this.#fromMs))
  }

  close(): void {
    this.#timer.cancel()
  }

  #detect(nowMs: number): void {
    if (nowMs - this.#dueMs < LATE_MS) return
    if (!this.#isBehind) {
      this.#fromMs = this.#dueMs
      this.#isBehind = true
      // Wait two event-loop turns, because the present one may have polled the sockets before the stall.
      this.#scheduler.nextTurn(() => this.#scheduler.nextTurn(this.#caughtUp))
    }
    this.#untilMs = nowMs
    this.#dueMs = nowMs
  }

  readonly #caughtUp = (): void => {
    this.#isBehind = false
  }
}
