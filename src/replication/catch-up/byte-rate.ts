/** A throttle for code that works in callbacks: it calls back when bytes may be sent again. */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { Throttle } from '../../kernel/throttle.ts'

export class ByteRate {
  readonly #throttle: Throttle
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  readonly #goOn: () => void
  #timer: Timer | undefined

  /**
   * @param bytesPerSecond 0: no limit
   * @param goOn called when bytes may be sent again
   */
  constructor(bytesPerSecond: number, clock: Clock, scheduler: Scheduler, goOn: () => void) {
    this.#throttle = new Throttle(bytesPerSecond)
    this.#clock = clock
    this.#scheduler = scheduler
    this.#goOn = goOn
  }

  /** Whether the rate is used up. If so, `goOn` is called once it is not. */
  holdsBack(nowMs: number): boolean {
    const waitMs = this.#throttle.waitMs(nowMs)
    if (waitMs === 0) return false
    this.#timer ??= this.#scheduler.after(waitMs, () => {
      this.#timer = undefined
      this.#goOn()
    })
    return true
  }

  /** Counts sent bytes. */
  spend(bytes: number): void {
    this.#throttle.spend(bytes, this.#clock.monotonicMs())
  }

  close(): void {
    this.#timer?.cancel()
  }
}
