/** Measures the longest pause of the event loop, and the longest pause by the garbage collector. */

import { PerformanceObserver } from 'node:perf_hooks'

/** The interval of the sampling timer, which is subtracted from each measured pause. */
const TIMER_MS = 1

export interface PauseFigures {
  readonly longestMs: number
  readonly over5Ms: number
  readonly longestGcMs: number
}

export class Pauses {
  #longestMs = 0
  #over5Ms = 0
  #longestGcMs = 0
  #lastMs = performance.now()
  readonly #timer: NodeJS.Timeout
  readonly #observer: PerformanceObserver

  constructor() {
    this.#timer = setInterval(() => this.#sample(), TIMER_MS)
    this.#observer = new PerformanceObserver((list) => {
      for (const { duration } of list.getEntries()) this.#longestGcMs = Math.max(this.#longestGcMs, duration)
    })
    this.#observer.observe({ entryTypes: ['gc'] })
  }

  stop(): PauseFigures {
    this.#sample()
    clearInterval(this.#timer)
    this.#observer.disconnect()
    return { longestMs: this.#longestMs, over5Ms: this.#over5Ms, longestGcMs: this.#longestGcMs }
  }

  #sample(): void {
    const nowMs = performance.now()
    const pauseMs = nowMs - this.#lastMs - TIMER_MS
    if (pauseMs > 5) this.#over5Ms++
    this.#longestMs = Math.max(this.#longestMs, pauseMs)
    this.#lastMs = nowMs
  }
}
