/**
 * Measures how late this process runs its timers. Acks carry the value, so that a peer can distinguish a stalled
 * process from a slow network.
 *
 * The value is the maximum lag within a time window, so that an ack that was delayed by a stall still reports that
 * stall.
 */
export class LoopLag {
  readonly #windowMs: number
  #worstMs = 0
  #notedMs = Number.NEGATIVE_INFINITY

  /** @param windowMs how long a lag is remembered */
  constructor(windowMs: number) {
    this.#windowMs = windowMs
  }

  note(lagMs: number, nowMs: number): void {
    if (lagMs < this.recent(nowMs)) return
    this.#worstMs = lagMs
    this.#notedMs = nowMs
  }

  recent(nowMs: number): number {
    return nowMs - this.#notedMs <= this.#windowMs ? this.#worstMs : 0
  }
}
