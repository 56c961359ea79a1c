/**
 * Detects that replication has nothing to do but heartbeats. An idle node visits its partitions less often, and
 * alternates with its peers in sending heartbeats (followers/alternating-heartbeats.ts).
 */

/** This is longer than a takeover or the removal of a silent member takes, so that idling slows down neither. */
const IDLE_AFTER_MS = 5_000

export class Idleness {
  #isDisturbed = true
  #sinceMs = 0
  #undisturbedMs = 0
  #logEnd = 0

  /** Ends the idle state, because something has happened that may leave work for the next heartbeat. */
  disturb(): void {
    this.#isDisturbed = true
  }

  /** To be called with each heartbeat. @param logEnd the number of log records so far */
  check(nowMs: number, logEnd: number): void {
    if (this.#isDisturbed || logEnd !== this.#logEnd) this.#sinceMs = nowMs
    this.#isDisturbed = false
    this.#logEnd = logEnd
    this.#undisturbedMs = nowMs - this.#sinceMs
  }

  /** @param sinceRequestMs time since the last request of a client */
  isIdle(sinceRequestMs: number): boolean {
    return !this.#isDisturbed && Math.min(this.#undisturbedMs, sinceRequestMs) >= IDLE_AFTER_MS
  }
}
