/**
 * Decides which nodes have stopped answering. The class has no clock or timer: its owner calls `check` periodically.
 *
 * A node is silent once the client has waited for its answer for a whole timeout. Time during which the client's own
 * event loop was stalled does not count, because the answer may have arrived unread. So a late check counts only the
 * time until shortly after it was due.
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
const CHECKS_PER_TIMEOUT = 4
/** A check may be this late, in milliseconds, before the event loop counts as stalled. */
const STALL_THRESHOLD_MS = 50

interface Wait {
  /** When the wait for the node's answer began. */
  readonly sinceMs: number
  /** How long the wait has lasted, without stalls of the event loop. */
  countedMs: number
}

export class SilenceMeter<N extends MonitoredNode> {
  readonly #timeoutMs: number
  #waits = new Map<N, Wait>()
  #lastCheckAtMs = 0
  #checkDueAtMs = 0
  /** The time of the last `reset`. Waits that began earlier count from this time. */
  #resetMs = Number.NEGATIVE_INFINITY

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs
  }

  /** Restarts the checks after an idle period, which does not count as waiting time. */
  resume(nowMs: number): void {
    this.#lastCheckAtMs = nowMs
    this.#checkDueAtMs = nowMs + this.intervalMs
  }

  get intervalMs(): number {
    return this.#timeoutMs / CHECKS_PER_TIMEOUT
  }

  /** Counts the time since the last check. Call it after pending input was read. */
  check(nowMs: number, nodes: Iterable<N>): void {
    const runningMs = Math.min(nowMs, this.#checkDueAtMs + STALL_THRESHOLD_MS) - this.#lastCheckAtMs
    const previousWaits = this.#waits
    this.#waits = new Map()
    for (const node of nodes) {
      const sinceMs = Math.max(node.unansweredSinceMs, this.#resetMs)
      if (node.unansweredSinceMs === Number.POSITIVE_INFINITY) continue
      const previousWait = previousWaits.get(node)
      const earlierMs = previousWait?.sinceMs === sinceMs ? previousWait.countedMs : 0
      const countedMs = Math.min(earlierMs + Math.max(0, runningMs), Math.max(0, nowMs - sinceMs))
      this.#waits.set(node, { sinceMs, countedMs })
    }
    this.#lastCheckAtMs = nowMs
    this.#checkDueAtMs = nowMs + (this.nextCheckMs ?? this.intervalMs)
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
