/** Gives work a cost on virtual time. A host's clock advances while it works, and its other tasks wait meanwhile. */

import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { VirtualTime } from '../../../src/testing/virtual-time.ts'

export class SimulatedCpu {
  readonly #host: SimulatedHost
  readonly #time: VirtualTime
  #busyUntilMs = 0

  constructor(host: SimulatedHost, time: VirtualTime) {
    this.#host = host
    this.#time = time
    host.monotonicMs = () => Math.max(time.monotonicMs(), this.#busyUntilMs)
  }

  spend(ms: number): void {
    const wasIdle = this.#busyUntilMs <= this.#time.monotonicMs()
    this.#busyUntilMs = this.#host.monotonicMs() + ms
    if (!wasIdle || ms === 0) return
    // The tasks that are due already belong to the same turn of the event loop.
    this.#time.after(0, () => {
      this.#host.pause()
      this.#time.after(this.#busyUntilMs - this.#time.monotonicMs() + 1e-6, () => this.#host.resume())
    })
  }

  /** Makes each call of a method take this long. */
  charge<T extends object>(target: T, method: keyof T, ms: number): void {
    const original = target[method] as (...args: unknown[]) => unknown
    Object.assign(target, {
      [method]: (...args: unknown[]) => {
        this.spend(ms)
        return original.apply(target, args)
      },
    })
  }
}
