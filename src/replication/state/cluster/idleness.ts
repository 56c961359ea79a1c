/**
 * Whether replication has nothing to do but heartbeats. An idle node visits its partitions less often, and takes turns
 * with its peers in sending heartbeats (followers/alternating-heartbeats.ts).
 */

/** Longer than a takeover or the removal of a silent member takes. */
const IDLE_AFTER_MS = 5_000

export class Idleness {
  #isDisturbed = true
  #sinceMs = 0
  #undisturbedMs = 0
  #logEnd = 0

  /** Something has happened that may leave work for a heartbeat. */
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

  /** @param unaskedMs time since the last request of a client */
  isIdle(unaskedMs: number): boolean {
    return !this.#isDisturbed && Math.min(this.#undisturbedMs, unaskedMs) >= IDLE_AFTER_MS
  }
}
