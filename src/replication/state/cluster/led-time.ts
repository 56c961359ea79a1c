/**
 * Provides the timestamp of log frames. Each partition has its own clock, but a frame has records of many partitions
 * and only one timestamp. So it carries the time of the clock that is furthest behind, among the partitions of which
 * this node is primary. The clocks differ only if a partition was taken over from a node with another clock.
 */

import type { Clock } from '../../../kernel/clock.ts'
import type { Replica } from '../replicas/replica.ts'

export class LogFrameClock {
  readonly #clock: Clock
  /** The offset from this node's monotonic clock to the partition clock that is furthest behind. */
  #offsetMs: number = Number.POSITIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Adds a partition of which this node becomes primary. To be called before any of its records are sent. */
  add({ clock }: Replica): void {
    this.#offsetMs = Math.min(this.#offsetMs, clock.offsetMs)
  }

  /** Replaces the set of partitions of which this node is primary. */
  setPrimaries(primaries: readonly Replica[]): void {
    this.#offsetMs = Number.POSITIVE_INFINITY
    for (const replica of primaries) this.add(replica)
  }

  nowMs(): number {
    // A node that is primary of no partition can send any timestamp, because receivers ignore it.
    if (this.#offsetMs === Number.POSITIVE_INFINITY) return this.#clock.wallMs()
    return Math.max(0, this.#clock.monotonicMs() + this.#offsetMs)
  }
}
