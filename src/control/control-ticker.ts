/**
 * Schedules the periodic work of the control plane. Each run of that work is a tick. While the cluster changes, there
 * are ten ticks a second, and an event can request an extra tick at the end of the event-loop turn.
 *
 * Most of the time nothing changes. The ticker then becomes idle, and sleeps until the next regular task is due. Every
 * event that may create work must therefore wake the ticker.
 */

import type { Scheduler, Timer } from '../kernel/scheduler.ts'

export interface ControlTickerPorts {
  readonly scheduler: Scheduler
  tick(): void
  /** How long the ticker may sleep, or undefined if work may become due at any time. */
  idleDelayMs(): number | undefined
}

/** Interval while work is under way or may become due. */
const TICK_MS = 100

export class ControlTicker {
  readonly #ports: ControlTickerPorts
  #timer: Timer | undefined
  #isIdle = false
  #isTickScheduled = false
  #closed = false

  constructor(ports: ControlTickerPorts) {
    this.#ports = ports
  }

  start(): void {
    this.#scheduleTick(TICK_MS)
  }

  /** Returns an idle ticker to the short interval, because an event may have created work. */
  wake(): void {
    if (!this.#isIdle) return
    this.#isIdle = false
    this.#scheduleTick(TICK_MS)
  }

  /** Wakes the ticker, and also runs the work at the end of this event-loop turn. */
  tickSoon(): void {
    this.wake()
    if (this.#isTickScheduled || this.#closed) return
    this.#isTickScheduled = true
    this.#ports.scheduler.endOfTurn(() => {
      this.#isTickScheduled = false
      if (!this.#closed) this.#ports.tick()
    })
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
  }

  #scheduleTick(delayMs: number): void {
    this.#timer?.cancel()
    if (this.#closed) return
    this.#timer = this.#ports.scheduler.after(delayMs, () => {
      this.#ports.tick()
      const restMs = this.#ports.idleDelayMs()
      this.#isIdle = restMs !== undefined
      this.#scheduleTick(restMs ?? TICK_MS)
    })
  }
}
