/**
 * Schedules the periodic work of the control plane: at the end of a turn in which something happened, ten times a
 * second while work may be due, and otherwise only when the next regular task is due. Most of the time there is no
 * work.
 *
 * The ticker becomes idle by itself, after a run of that work (a beat) that found no work. Every event that may create
 * work must wake it.
 */

import type { Scheduler, Timer } from '../kernel/scheduler.ts'

export interface ControlTickerPorts {
  readonly scheduler: Scheduler
  beat(): void
  /** How long there is no work unless the ticker is woken, or undefined if work may be due at any time. */
  restMs(): number | undefined
}

/** Interval while work is under way or may become due. */
const BEAT_MS = 100

export class ControlTicker {
  readonly #ports: ControlTickerPorts
  #timer: Timer | undefined
  #isQuiet = false
  #isPlanned = false
  #closed = false

  constructor(ports: ControlTickerPorts) {
    this.#ports = ports
  }

  start(): void {
    this.#beatIn(BEAT_MS)
  }

  /** Returns an idle ticker to the short interval, because an event may have created work. */
  wake(): void {
    if (!this.#isQuiet) return
    this.#isQuiet = false
    this.#beatIn(BEAT_MS)
  }

  /** Wakes the ticker, and also runs the work at the end of this event-loop turn. */
  beatSoon(): void {
    this.wake()
    if (this.#isPlanned || this.#closed) return
    this.#isPlanned = true
    this.#ports.scheduler.endOfTurn(() => {
      this.#isPlanned = false
      if (!this.#closed) this.#ports.beat()
    })
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
  }

  #beatIn(delayMs: number): void {
    this.#timer?.cancel()
    if (this.#closed) return
    this.#timer = this.#ports.scheduler.after(delayMs, () => {
      this.#ports.beat()
      const restMs = this.#ports.restMs()
      this.#isQuiet = restMs !== undefined
      this.#beatIn(restMs ?? BEAT_MS)
    })
  }
}
