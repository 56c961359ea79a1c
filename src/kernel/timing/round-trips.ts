/**
 * Decides whether a sender should hold back its next frame until the peer has answered the previous frame
 * (docs/internals/decisions/0017-what-a-write-costs.md).
 *
 * Holding a frame back lets it collect more operations. This saves messages, but can add a round trip of latency. A
 * sender therefore waits only if the peer could not handle the frame sooner anyway:
 * - The peer is nearby and busy, so its pending work takes longer than a round trip.
 * - The peer's answer is overdue, which suggests that the peer is stalled.
 */

/** The round-trip time below which a peer must be on the same or a neighbouring machine, in milliseconds. */
const NEAR_MS = 0.5
/**
 * The estimated time that a lightly loaded peer needs per operation, including the overhead of handling the message.
 */
const OPERATION_MS = 0.125
/** An answer is overdue after twice the recent round-trip time plus this many milliseconds. */
const OVERDUE_MS = 50

/** Tracks the shortest and the recent round-trip time of one stream. */
export class RoundTrips {
  #shortestMs = Number.POSITIVE_INFINITY
  /**
   * The recent round-trip time. The value falls immediately but rises gradually, so that it follows a slower network
   * route but not a single stall.
   */
  #recentMs = Number.POSITIVE_INFINITY

  /** Records the round-trip time of an answered frame. */
  measured(ms: number): void {
    if (ms < this.#shortestMs) this.#shortestMs = ms
    this.#recentMs = Math.min(ms, 0.75 * this.#recentMs + 0.25 * ms)
  }

  /** Returns whether the peer needs longer to process this many operations than a network round trip takes. */
  isBusy(operations: number): boolean {
    return operations > 1 && this.#shortestMs < Math.min(NEAR_MS, operations * OPERATION_MS)
  }

  /**
   * Returns whether the peer's answer is much later than usual.
   * @param waitedMs the time since the oldest unanswered frame was sent
   */
  isOverdue(waitedMs: number): boolean {
    return waitedMs > 2 * this.#recentMs + OVERDUE_MS
  }
}
