/**
 * Splits long-running work into short time slices, one per event-loop turn, so that the work does not block the event
 * loop. Also limits the bytes processed per second.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { nextTurn, sleep } from '../kernel/timing/sleep.ts'
import { Throttle } from '../kernel/timing/throttle.ts'

export interface TimeSlicerOptions {
  /** Length of a slice in milliseconds. Default 2, at most 5. */
  readonly sliceMs?: number
  /** The maximum bytes of entries processed in one time slice. Default 256 KiB. */
  readonly sliceBytes?: number
  /** The maximum bytes of entries processed per second. The default is 0, which means no limit. */
  readonly bytesPerSecond?: number
  /** Aborts the work when the next time slice begins. */
  readonly signal?: AbortSignal
}

const SLICE_MS = 2
const SLICE_MS_MAX = 5
const WAIT_MS_MAX = 250

export class TimeSlicer {
  readonly sliceBytes: number
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  readonly #sliceMs: number
  readonly #throttle: Throttle
  readonly #signal: AbortSignal | undefined
  #sliceEndsMs = 0

  constructor(clock: Clock, scheduler: Scheduler, options: TimeSlicerOptions = {}) {
    this.#clock = clock
    this.#scheduler = scheduler
    this.#sliceMs = Math.min(SLICE_MS_MAX, options.sliceMs ?? SLICE_MS)
    this.sliceBytes = options.sliceBytes ?? 256 * 1024
    this.#throttle = new Throttle(options.bytesPerSecond ?? 0)
    this.#signal = options.signal
    this.#sliceEndsMs = clock.monotonicMs() + this.#sliceMs
  }

  /** Whether the time of this slice is used up. */
  get over(): boolean {
    return this.#clock.monotonicMs() >= this.#sliceEndsMs
  }

  /** Whether the work has exceeded its limit of bytes per second, and must wait. */
  get isThrottled(): boolean {
    return this.#throttle.waitMs(this.#clock.monotonicMs()) > 0
  }

  /** Counts processed bytes against the rate limit. A later call of `turn` waits until the rate permits them. */
  moved(bytes: number): void {
    this.#throttle.spend(bytes, this.#clock.monotonicMs())
  }

  /** Waits for a later event-loop turn and begins a new slice. @throws CacheError ABORTED */
  async turn(options: { readonly isUrgent?: boolean } = {}): Promise<void> {
    do {
      const owedMs = options.isUrgent === true ? 0 : this.#throttle.waitMs(this.#clock.monotonicMs())
      // A long wait is split into steps, so that the abort signal is checked in between.
      await (owedMs > 0 ? sleep(this.#scheduler, Math.min(owedMs, WAIT_MS_MAX)) : nextTurn(this.#scheduler))
      this.begin()
    } while (options.isUrgent !== true && this.isThrottled)
  }

  /**
   * Begins a new time slice at once, for a caller that has just waited for something else. @throws CacheError ABORTED
   */
  begin(): void {
    if (this.#signal?.aborted === true) throw new CacheError('ABORTED', 'the snapshot operation was aborted')
    this.#sliceEndsMs = this.#clock.monotonicMs() + this.#sliceMs
  }
}
