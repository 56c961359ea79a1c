/**
 * Limits how much of the event loop the copying of partitions takes while clients are served.
 *
 * Copies for rebalancing alternate between a slice of work and a rest, all together. The rest is long enough to keep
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
/** A timer that fires later than this met a busy event loop. */
const LATE_MS = 2
/** A shorter slice counts as this long: its messages cost other processes time too. */
const SLICE_MIN_MS = 1
/** The pause between the starts of two partition copies is BEGIN_TIME_MS divided by the share, within these bounds. */
const BEGIN_TIME_MS = 4
const BEGIN_MIN_MS = 50
const BEGIN_MAX_MS = 200

export class CopyPace {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  /** Returns how often client requests have had to wait so far. */
  readonly #waits: () => number
  readonly #resume: () => void
  #rest: Timer | undefined
  #share = SHARE_MIN
  #seenWaits = 0
  /** While this timer runs, no further partition copy may begin. */
  #pause: Timer | undefined

  /** @param resume called when a rest ends, and when the next partition copy may begin */
  constructor(clock: Clock, scheduler: Scheduler, waits: () => number, resume: () => void) {
    this.#clock = clock
    this.#scheduler = scheduler
    this.#waits = waits
    this.#resume = resume
  }

  /** Whether nothing may be sent until `resume`. */
  get isResting(): boolean {
    return this.#rest !== undefined
  }

  /** The share of the event loop that copies may take now. */
  get share(): number {
    return this.#share
  }

  /**
   * Whether the next partition copy may begin. Copies are spaced out, because even a small one causes topology changes.
   */
  get mayBegin(): boolean {
    return this.#pause === undefined
  }

  /** Records that a partition copy has begun, and starts the pause before the next. */
  begun(): void {
    const waitMs = Math.min(BEGIN_MAX_MS, Math.max(BEGIN_MIN_MS, BEGIN_TIME_MS / this.#share))
    this.#pause?.cancel()
    this.#pause = this.#scheduler.after(waitMs, () => {
      this.#pause = undefined
      this.#resume()
    })
  }

  /** Begins the rest after a slice of this duration. */
  spend(sliceMs: number): void {
    const restMs = Math.max(SLICE_MIN_MS, sliceMs) * (1 / this.#share - 1)
    const dueMs = this.#clock.monotonicMs() + restMs
    this.#rest?.cancel()
    this.#rest = this.#scheduler.after(restMs, () => {
      this.#rest = undefined
      this.#adapt(this.#clock.monotonicMs() - dueMs)
      this.#resume()
    })
  }

  close(): void {
    this.#pause?.cancel()
    this.#rest?.cancel()
  }

  #adapt(lateMs: number): void {
    const waits = this.#waits()
    const isBusy = lateMs > LATE_MS || waits !== this.#seenWaits
    this.#seenWaits = waits
    this.#share = isBusy
      ? Math.max(SHARE_MIN, this.#share / 2)
      : Math.min(SHARE_MAX, this.#share + SHARE_STEP)
  }
}
