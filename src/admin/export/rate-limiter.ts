/** Limits work to a number of entries per second. Waiting can be aborted. */

import type { Clock } from '../../kernel/clock.ts'
import { throwIfAborted } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { Throttle } from '../../kernel/timing/throttle.ts'

/**
 * The maximum unused time in milliseconds that can be saved up as credit, so that a pause is not followed by a large
 * burst.
 */
const CREDIT_MS = 1000

export interface TimePorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
}

export class RateLimiter {
  readonly #ports: TimePorts
  readonly #perSecond: number
  readonly #signal: AbortSignal
  readonly #throttle: Throttle

  /** @param perSecond the maximum number of entries per second, or undefined for no limit */
  constructor(ports: TimePorts, perSecond: number | undefined, signal: AbortSignal) {
    this.#ports = ports
    this.#perSecond = perSecond ?? Number.POSITIVE_INFINITY
    this.#signal = signal
    this.#throttle = new Throttle(perSecond ?? 0, CREDIT_MS)
  }

  /** How many entries may be processed concurrently without noticeably exceeding the rate. */
  widthMax(wanted: number): number {
    return Math.max(1, Math.min(wanted, Math.floor(this.#perSecond / 10)))
  }

  /** Resolves when `count` more entries may start. @throws CacheError ABORTED */
  async admit(count: number): Promise<void> {
    throwIfAborted(this.#signal)
    const nowMs = this.#ports.clock.monotonicMs()
    const waitMs = this.#throttle.waitMs(nowMs)
    this.#throttle.spend(count, nowMs)
    if (waitMs > 0) await sleep(this.#ports.scheduler, waitMs, this.#signal)
  }
}
