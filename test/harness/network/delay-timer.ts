/** The timers that a proxy uses to delay bytes. All times are on the clock of `performance.now()`. */

export interface DelayTimer {
  /** Returns the arrival time of the bytes that the proxy is currently reading. */
  arrivalMs(): number
  at(dueMs: number, callback: () => void): void
}

/** A timer that may fire up to a millisecond late, but uses no CPU while waiting. */
export const COARSE_TIMER: DelayTimer = {
  arrivalMs: () => performance.now(),
  at: (dueMs, callback) => void setTimeout(callback, Math.max(1, dueMs - performance.now())),
}

const NAP_MS_MAX = 0.2
/** By default Linux ends a sleep this much later than asked (prctl(2), PR_SET_TIMERSLACK). */
const TIMER_SLACK_MS = 0.05

/**
 * A timer for delays of a millisecond and less, for which the timers of Node.js are too coarse. Polling the clock would
 * take a whole core, so the thread takes short sleeps ("naps") in `Atomics.wait` and reads its sockets in between.
 * Bytes that arrive during a nap are dated to the middle of the nap, so their delay is off by at most a tenth of a
 * millisecond, and is correct on average.
 *
 * A nap blocks the event loop, so all proxies of a process must share one timer, and the process should do nothing
 * else.
 */
export class FineTimer implements DelayTimer {
  readonly #neverNotified = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT))
  /** The pending callbacks. Each direction of a connection has at most one pending callback. */
  #waiting: { readonly dueMs: number; readonly callback: () => void }[] = []
  #isTurning = false
  /** How long the thread slept before the current event-loop turn. */
  #napMs = 0

  arrivalMs(): number {
    return performance.now() - this.#napMs / 2
  }

  at(dueMs: number, callback: () => void): void {
    this.#waiting.push({ dueMs, callback })
    if (this.#isTurning) return
    this.#isTurning = true
    setImmediate(() => this.#turn())
  }

  /**
   * Either runs the due callbacks or sleeps briefly, but never does both in one event-loop turn.
   *
   * A callback forwards bytes, and the reply may arrive immediately. If a sleep followed in the same turn, `arrivalMs`
   * would date that reply to the middle of the sleep, which is too late.
   */
  #turn(): void {
    const nowMs = performance.now()
    const leftMs = Math.min(...this.#waiting.map(({ dueMs }) => dueMs)) - nowMs
    this.#napMs = leftMs > TIMER_SLACK_MS ? Math.min(leftMs, NAP_MS_MAX) : 0
    if (this.#napMs > 0) Atomics.wait(this.#neverNotified, 0, 0, this.#napMs - TIMER_SLACK_MS)
    else if (leftMs <= 0) {
      const due = this.#waiting.filter(({ dueMs }) => dueMs <= nowMs)
      this.#waiting = this.#waiting.filter(({ dueMs }) => dueMs > nowMs)
      for (const { callback } of due) callback()
    }
    this.#isTurning = this.#waiting.length > 0
    if (this.#isTurning) setImmediate(() => this.#turn())
  }
}
