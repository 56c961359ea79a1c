/**
 * Detects stalls of the event loop by checking whether a timer fires late. The timer runs only while clients send
 * requests.
 *
 * During a stall, requests wait in their sockets, so their arrival time is unknown. A request that is read right after
 * a stall is assumed to have arrived at the start of the stall, which gives an upper bound of its wait.
 */

import type { Clock } from '../../kernel/clock.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../../kernel/scheduler.ts'

const TICK_MS = 50
/** A timer that fires at least this late indicates a stall. */
const STALL_MS_MIN = 25
/** The timer stops after this time without a request. */
const IDLE_TIMEOUT_MS = 2000

export class StallDetector {
  readonly #scheduler: Scheduler
  readonly #timer: SleepingTimer
  #nextTickMs = Number.POSITIVE_INFINITY
  #lastRequestMs = 0
  /** The start and the end of the last stall. */
  #stallStartMs = 0
  #stallEndMs = 0
  /** Whether the sockets may still hold requests that arrived during the last stall. */
  #isCatchingUp = false

  constructor(clock: Clock, scheduler: Scheduler) {
    this.#scheduler = scheduler
    this.#timer = onDemand(scheduler, TICK_MS, () => {
      const nowMs = clock.monotonicMs()
      this.#detect(nowMs)
      const keepsTicking = this.#isCatchingUp || nowMs - this.#lastRequestMs < IDLE_TIMEOUT_MS
      this.#nextTickMs = keepsTicking ? nowMs + TICK_MS : Number.POSITIVE_INFINITY
      return keepsTicking
    })
  }

  /** Called when a request is read. @returns the earliest time at which the request may have arrived */
  recordArrival(nowMs: number): number {
    this.#lastRequestMs = nowMs
    if (this.#nextTickMs === Number.POSITIVE_INFINITY) {
      this.#nextTickMs = nowMs + TICK_MS
      this.#timer.wake()
    }
    this.#detect(nowMs)
    return this.#isCatchingUp ? this.#stallStartMs : nowMs
  }

  /** How much of the time since `sinceMs` the last stall took. */
  stalledMs(sinceMs: number, nowMs: number): number {
    this.#detect(nowMs)
    return Math.max(0, this.#stallEndMs - Math.max(sinceMs, this.#stallStartMs))
  }

  close(): void {
    this.#timer.cancel()
  }

  #detect(nowMs: number): void {
    if (nowMs - this.#nextTickMs < STALL_MS_MIN) return
    if (!this.#isCatchingUp) {
      this.#stallStartMs = this.#nextTickMs
      this.#isCatchingUp = true
      // Wait two event-loop turns, because the present one may have polled the sockets before the stall.
      this.#scheduler.nextTurn(() => this.#scheduler.nextTurn(this.#endCatchUp))
    }
    this.#stallEndMs = nowMs
    this.#nextTickMs = nowMs
  }

  readonly #endCatchUp = (): void => {
    this.#isCatchingUp = false
  }
}
