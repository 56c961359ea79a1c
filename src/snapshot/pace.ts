/** Runs the work of a snapshot or backup in the slices of the work scheduler, within a rate limit and until an abort. */

import { CacheError } from '../kernel/errors.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { Throttle } from '../kernel/timing/throttle.ts'
import { CAN_WAIT, URGENT, type Urgency, type WorkScheduler } from '../kernel/timing/work-scheduler.ts'

export interface PaceOptions {
  /** Default `snapshot`. */
  readonly workKind?: 'snapshot' | 'backup'
  /** The least urgency of the work. Default CAN_WAIT. */
  readonly urgency?: Urgency
  /** The maximum bytes of entries processed in one time slice. Default 256 KiB. */
  readonly sliceBytes?: number
  /** The maximum bytes of entries processed per second. The default is 0, which means no limit. */
  readonly bytesPerSecond?: number
  /** Aborts the work when the next time slice begins. */
  readonly signal?: AbortSignal
}

const WAIT_MS_MAX = 250

export class Pace {
  readonly sliceBytes: number
  readonly #work: WorkScheduler
  readonly #options: PaceOptions
  readonly #throttle: Throttle

  constructor(work: WorkScheduler, options: PaceOptions = {}) {
    this.#work = work
    this.#options = options
    this.sliceBytes = options.sliceBytes ?? 256 * 1024
    this.#throttle = new Throttle(options.bytesPerSecond ?? 0)
  }

  /** Whether the time of this slice is used up. */
  get over(): boolean {
    return this.#work.isSliceOver()
  }

  /** Whether calls are arriving. */
  get hasCalls(): boolean {
    return this.#work.hasCalls
  }

  /** Whether the work has exceeded its limit of bytes per second, and must wait. */
  get isThrottled(): boolean {
    return this.#owedMs > 0
  }

  /** Counts processed bytes against the rate limit. A later call of `turn` waits until the rate permits them. */
  moved(bytes: number): void {
    this.#throttle.spend(bytes, this.#work.clock.monotonicMs())
  }

  /** Waits for the rate limit, unless the work is urgent, and then for the next slice. @throws CacheError ABORTED */
  async turn(urgency: Urgency = CAN_WAIT): Promise<void> {
    // A long wait is split into steps, so that the abort signal is checked in between.
    while (urgency < URGENT && this.isThrottled && this.#options.signal?.aborted !== true)
      await sleep(this.#work.scheduler, Math.min(this.#owedMs, WAIT_MS_MAX))
    await this.#work.turn(
      this.#options.workKind ?? 'snapshot',
      Math.max(urgency, this.#options.urgency ?? CAN_WAIT),
    )
    if (this.#options.signal?.aborted === true)
      throw new CacheError('ABORTED', 'the snapshot operation was aborted')
  }

  get #owedMs(): number {
    return this.#throttle.waitMs(this.#work.clock.monotonicMs())
  }
}
