/**
 * Decides which nodes do not answer: a pure state machine, which is given the time.
 *
 * A node is silent once the client has waited for its answer for a whole timeout. Only time during which the event loop
 * turned counts: after a stall, the answers may wait unread, and a paused process knows nothing about the cluster. So a
 * check that comes late counts as if it had come soon after it was due.
 *
 * Invariants: a node with no unanswered request is never silent. A silent node has not answered for at least the
 * timeout, by the clock and by the counted time. A stall of any length counts as at most one interval between checks.
 */

/** What the state machine is told about a node. */
export interface MonitoredNode {
  /**
   * Since when a request or an attempt to connect has been unanswered, in monotonic milliseconds. It is `Infinity` if
   * the client waits for nothing.
   */
  readonly unansweredSinceMs: number
}

/** The number of checks per timeout while an answer is outstanding. */
const CHECKS = 4
/** A check may be this late, in milliseconds, before the event loop counts as stalled. */
const LATE_MS = 50

interface Wait {
  /** When the wait for the node's answer began. */
  readonly sinceMs: number
  countedMs: number
}

export class SilenceMeter<N extends MonitoredNode> {
  readonly #timeoutMs: number
  #waits = new Map<N, Wait>()
  #checkedMs = 0
  #dueMs = 0
  /** The time of the last `reset`. Waits that began earlier count from this time. */
  #resetMs = Number.NEGATIVE_INFINITY

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs
  }

  /** Checks begin again after a pause. Until the first one, no time has been counted. */
  resume(nowMs: number): void {
    this.#checkedMs = nowMs
    this.#dueMs = nowMs + this.intervalMs
  }

  get intervalMs(): number {
    return this.#timeoutMs / CHECKS
  }

  /** Counts the time since the last check. Call it after pending input was read. */
  check(nowMs: number, nodes: Iterable<N>): void {
    const turnedMs = Math.min(nowMs, this.#dueMs + LATE_MS) - this.#checkedMs
    const before = this.#waits
    this.#waits = new Map()
    for (const node of nodes) {
      const sinceMs = Math.max(node.unansweredSinceMs, this.#resetMs)
      if (node.unansweredSinceMs === Number.POSITIVE_INFINITY) continue
      const known = before.get(node)
      const earlierMs = known?.sinceMs === sinceMs ? known.countedMs : 0
      const countedMs = Math.min(earlierMs + Math.max(0, turnedMs), Math.max(0, nowMs - sinceMs))
      this.#waits.set(node, { sinceMs, countedMs })
    }
    this.#checkedMs = nowMs
    this.#dueMs = nowMs + (this.nextCheckMs ?? this.intervalMs)
  }

  /**
   * Restarts every wait. It is called when the cluster is back, so that each node gets a whole timeout to answer again.
   */
  reset(nowMs: number): void {
    this.#resetMs = nowMs
    this.#waits.clear()
  }

  /** How long the client has waited for the node's answer, in milliseconds, not counting stalls of the event loop. */
  silentMs(node: N): number {
    return this.#waits.get(node)?.countedMs ?? 0
  }

  isSilent(node: N): boolean {
    return this.silentMs(node) >= this.#timeoutMs
  }

  /** Time until the next check, in milliseconds. Undefined when no node is about to become silent. */
  get nextCheckMs(): number | undefined {
    let nextMs: number | undefined
    for (const { countedMs } of this.#waits.values()) {
      if (countedMs >= this.#timeoutMs) continue
      const leftMs = Math.max(1, Math.min(this.intervalMs, this.#timeoutMs - countedMs))
      nextMs = nextMs === undefined ? leftMs : Math.min(nextMs, leftMs)
    }
    return nextMs
  }
}
