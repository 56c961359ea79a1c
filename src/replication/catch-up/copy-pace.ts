/**
 * Limits how much of the event loop the copying of partitions takes while clients are served.
 *
 * All copies for rebalancing work for one slice of time, and then rest together. The rest is long enough to keep
 * the work at a given *share* of the time. The share adapts to the load. It rises after a rest that ends on time. It is
 * halved if the timer fires late, or if a client's request had to wait for another turn of the event loop.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'

/** Bounds of the share. */
const SHARE_MIN = 0.02
const SHARE_MAX = 0.4
/** Added to the share after each rest that ended on time. */
const SHARE_STEP = 0.01
/** If a timer is late by more than this, the event loop counts as busy. */
const LATE_MS = 2
/** Each slice counts as at least this long, because its messages also take time in other processes. */
const SLICE_MIN_MS = 1
/** The pause between the starts of two partition copies is this cost divided by the share, within the bounds below. */
const START_COST_MS = 4
const START_PAUSE_MIN_MS = 50
const START_PAUSE_MAX_MS = 200

export class CopyPace {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  /** Returns how often client requests have had to wait so far. */
  readonly #clientWaitCount: () => number
  readonly #resume: () => void
  #restTimer: Timer | undefined
  #share = SHARE_MIN
  #lastClientWaitCount = 0
  /** While this timer runs, no further partition copy may begin. */
  #startPauseTimer: Timer | undefined

  /** @param resume called when a rest ends, and when the next partition copy may begin */
  constructor(clock: Clock, scheduler: Scheduler, clientWaitCount: () => number, resume: () => void) {
    this.#clock = clock
    this.#scheduler = scheduler
    this.#clientWaitCount = clientWaitCount
    this.#resume = resume
  }

  /** Whether the copies are resting. They must send nothing until the `resume` callback is called. */
  get isResting(): boolean {
    return this.#restTimer !== undefined
  }

  /** The share of the event loop that copies may take now. */
  get share(): number {
    return this.#share
  }

  /**
   * Whether the next partition copy may begin. Copies are spaced out, because even a small one causes topology changes.
   */
  get mayBegin(): boolean {
    return this.#startPauseTimer === undefined
  }

  /** Records that a partition copy has begun, and starts the pause before the next. */
  onCopyBegun(): void {
    const waitMs = Math.min(START_PAUSE_MAX_MS, Math.max(START_PAUSE_MIN_MS, START_COST_MS / this.#share))
    this.#startPauseTimer?.cancel()
    this.#startPauseTimer = this.#scheduler.after(waitMs, () => {
      this.#startPauseTimer = undefined
      this.#resume()
    })
  }

  /** Begins the rest after a slice of this duration. */
  restAfter(sliceMs: number): void {
    const restMs = Math.max(SLICE_MIN_MS, sliceMs) * (1 / this.#share - 1)
    const dueMs = this.#clock.monotonicMs() + restMs
    this.#restTimer?.cancel()
    this.#restTimer = this.#scheduler.after(restMs, () => {
      this.#restTimer = undefined
      this.#adapt(this.#clock.monotonicMs() - dueMs)
      this.#resume()
    })
  }

  close(): void {
    this.#startPauseTimer?.cancel()
    this.#restTimer?.cancel()
  }

  #adapt(lateMs: number): void {
    const clientWaitCount = this.#clientWaitCount()
    const isBusy = lateMs > LATE_MS || clientWaitCount !== this.#lastClientWaitCount
    this.#lastClientWaitCount = clientWaitCount
    this.#share = isBusy
      ? Math.max(SHARE_MIN, this.#share / 2)
      : Math.min(SHARE_MAX, this.#share + SHARE_STEP)
  }
}
