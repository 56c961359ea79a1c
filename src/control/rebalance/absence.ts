/**
 * Decides how long to wait for a failed node before its replicas are placed elsewhere. A node that restarts in time
 * copies only what it missed, not all its data. The wait doubles for a node that fails again soon after its return,
 * since each copy made in the meantime was wasted.
 */

export interface AbsenceOptions {
  readonly replaceAfterMs: number
  /** The longest wait. A node that stayed up for this long counts as stable again. */
  readonly replaceAfterMaxMs: number
}

interface FailureHistory {
  waitMs: number
  /** When the node failed. Undefined while it is up. */
  failedMs: number | undefined
  returnedMs: number
}

export class Absence {
  readonly #options: AbsenceOptions
  readonly #nodes = new Map<string, FailureHistory>()

  constructor(options: AbsenceOptions) {
    this.#options = options
  }

  /** Updates which nodes of the cluster are failed. Nodes that are no longer named are dropped. */
  observe(nodes: ReadonlyMap<string, boolean>, nowMs: number): void {
    const { replaceAfterMs, replaceAfterMaxMs } = this.#options
    for (const [nodeId, failed] of nodes) {
      const seen = this.#nodes.get(nodeId)
      if (failed && seen === undefined) {
        this.#nodes.set(nodeId, { waitMs: replaceAfterMs, failedMs: nowMs, returnedMs: 0 })
      } else if (failed && seen !== undefined && seen.failedMs === undefined) {
        const steady = nowMs - seen.returnedMs >= replaceAfterMaxMs
        seen.waitMs = steady ? replaceAfterMs : Math.min(2 * seen.waitMs, replaceAfterMaxMs)
        seen.failedMs = nowMs
      } else if (!failed && seen?.failedMs !== undefined) {
        seen.failedMs = undefined
        seen.returnedMs = nowMs
      }
    }
    for (const nodeId of this.#nodes.keys()) if (!nodes.has(nodeId)) this.#nodes.delete(nodeId)
  }

  /** Whether the node has been absent so long that others should take its replicas. */
  isOver(nodeId: string, nowMs: number): boolean {
    const seen = this.#nodes.get(nodeId)
    return seen?.failedMs !== undefined && nowMs - seen.failedMs >= seen.waitMs
  }
}
