/**
 * Slows down callers that send wrong credentials. With each failure from the same address, the error is delayed longer,
 * up to half a second. Correct credentials from that address are still accepted at once.
 */

import type { Clock } from '../kernel/clock.ts'
import { type Backoff, backoffMs } from '../kernel/timing/backoff.ts'

/**
 * The backoff that delays the answer to repeated authentication failures. The delay stays below the clients' timeout of
 * one second, so that a client sees the authentication error instead of a timeout.
 */
const DELAY: Backoff = { firstMs: 25, maxMs: 500 }
/** An address is forgotten after this time without a failure. */
const FORGET_MS = 60_000
const ADDRESSES_MAX = 10_000
/**
 * The maximum number of authentication errors that are being delayed at any time. Further errors are sent at once,
 * because each delayed error keeps a stream open.
 */
const WAITING_MAX = 256

interface Failures {
  count: number
  lastMs: number
}

export class FailureDelays {
  readonly #clock: Clock
  /** The recent failures by host, ordered so that the host with the latest failure comes last. */
  readonly #failures = new Map<string, Failures>()
  waiting = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Records a failed authentication.
   * @param address the caller's `host:port`
   * @returns the delay for the refusal in milliseconds, which is 0 for a host's first failure
   */
  failed(address: string): number {
    const host = address.slice(0, Math.max(0, address.lastIndexOf(':')))
    const nowMs = this.#clock.monotonicMs()
    const known = this.#failures.get(host)
    const count = known !== undefined && nowMs - known.lastMs < FORGET_MS ? known.count + 1 : 1
    this.#failures.delete(host)
    this.#failures.set(host, { count, lastMs: nowMs })
    for (const oldest of this.#failures.keys()) {
      if (this.#failures.size <= ADDRESSES_MAX) break
      this.#failures.delete(oldest)
    }
    if (count === 1 || this.waiting >= WAITING_MAX) return 0
    return backoffMs(DELAY, count - 2)
  }
}
