/** Limits the bytes per second that a link carries, summed over all connections on the link. */

export class LinkRate {
  readonly #bytesPerSecond: number
  /** The monotonic time at which the link finishes transmitting the bytes sent so far. */
  #busyUntilMs = 0

  constructor(bytesPerSecond: number) {
    this.#bytesPerSecond = bytesPerSecond
  }

  /** Accounts for sending `bytes`, and returns the milliseconds until the link is free again. */
  spend(bytes: number, nowMs: number): number {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, nowMs) + (bytes * 1000) / this.#bytesPerSecond
    return this.#busyUntilMs - nowMs
  }
}
