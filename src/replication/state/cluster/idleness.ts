/**
 * Detects that replication has nothing to do but heartbeats. An idle node visits its partitions less often, and
 * alternates with its peers in sending heartbeats (followers/alternating-heartbeats.ts).
 */

/** A node is idle after this time without activity. Failover takes less time, so idling does not slow it down. */
const IDLE_AFTER_MS = 5_000

export class Idleness {
  #hasNewActivity = true
  #lastActivityMs = 0
  #inactiveMs = 0
  #lastRecordCount = 0

  /** Ends the idle state, because something has happened that may leave work for the next heartbeat. */
  recordActivity(): void {
    this.#hasNewActivity = true
  }

  /** Updates the time without activity. Call it with each heartbeat. @param recordCount all log records so far */
  check(nowMs: number, recordCount: number): void {
    if (this.#hasNewActivity || recordCount !== this.#lastRecordCount) this.#lastActivityMs = nowMs
    this.#hasNewActivity = false
    this.#lastRecordCount = recordCount
    this.#inactiveMs = nowMs - this.#lastActivityMs
  }

  /** @param sinceRequestMs time since the last request of a client */
  isIdle(sinceRequestMs: number): boolean {
    return !this.#hasNewActivity && Math.min(this.#inactiveMs, sinceRequestMs) >= IDLE_AFTER_MS
  }
}
