/**
 * Decides which nodes do not answer: a pure state machine, which is given the time.
 *
 * A node is silent once it has owed an answer for a whole timeout. Only time during which the event loop turned counts:
 * after a stall, the answers may wait unread, and a paused process knows nothing about the cluster. So a check that
 * comes late counts as if it had come soon after it was due.
 *
 * Invariants: a node that owes nothing is never silent. A silent node has owed an answer for at least the timeout, by
 * the clock and by the counted time. A stall of any length counts as at most one interval between checks.
 */

/** What the state machine is told about a node. */
export interface MonitoredNode {
  /**
   * Monotonic milliseconds since when the node has owed an answer to a request or to an attempt to connect; `Infinity`
   * if it owes none.
   */
  readonly unansweredSinceMs: number
}

/** Checks per timeout, while a node owes an answer. */
const CHECKS = 4
/** A check may be this late, in milliseconds, before the event loop counts as stalled. */
const LATE_MS = 50

interface Count {
  /** Start of the debt. */
  readonly sinceMs: number
  countedMs: number
}

export class SilenceMeter<N extends MonitoredNode> {
  readonly #timeoutMs: number
  #counts = new Map<N, Count>()
  #checkedMs = 0
  #dueMs = 0
  /** Older debts count from here. */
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
    const before = this.#counts
    this.#counts = new Map()
    for (const node of nodes) {
      const sinceMs = Math.max(node.unansweredSinceMs, this.#resetMs)
      if (node.unansweredSinceMs === Number.POSITIVE_INFINITY) continue
      const known = before.get(node)
      const earlierMs = known?.sinceMs === sinceMs ? known.countedMs : 0
      const countedMs = Math.min(earlierMs + Math.max(0, turnedMs), Math.max(0, nowMs - sinceMs))
      this.#counts.set(node, { sinceMs, countedMs })
    }
    this.#checkedMs = nowMs
    this.#dueMs = nowMs + (this.nextCheckMs ?? this.intervalMs)
  }

  /** Counts every debt from now on: the cluster is back, and each node has its time to follow. */
  reset(nowMs: number): void {
    this.#resetMs = nowMs
    this.#counts.clear()
  }

  /** For how long the node has owed an answer, in milliseconds of a turning event loop. */
  silentMs(node: N): number {
    return this.#counts.get(node)?.countedMs ?? 0
  }

  isSilent(node: N): boolean {
    return this.silentMs(node) >= this.#timeoutMs
  }

  /** Time until the next check, in milliseconds. Undefined when no node is about to become silent. */
  get nextCheckMs(): number | undefined {
    let nextMs: number | undefined
    for (const { countedMs } of this.#counts.values()) {
      if (countedMs >= this.#timeoutMs) continue
      const leftMs = Math.max(1, Math.min(this.intervalMs, this.#timeoutMs - countedMs))
      nextMs = nextMs === undefined ? leftMs : Math.min(nextMs, leftMs)
    }
    return nextMs
  }
}
