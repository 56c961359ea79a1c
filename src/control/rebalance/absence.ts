/**
 * Decides how long to wait for a failed node before its replicas are placed elsewhere. A node that restarts in time
 * copies only what it missed, not all its data. The wait doubles for a node that fails again soon after its return,
 * because replacing a node that keeps coming back wastes the copying.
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
  readonly #histories = new Map<string, FailureHistory>()

  constructor(options: AbsenceOptions) {
    this.#options = options
  }

  /** Records whether each node is failed now, and forgets the nodes that are not in the map. */
  observe(isFailedByNode: ReadonlyMap<string, boolean>, nowMs: number): void {
    const { replaceAfterMs, replaceAfterMaxMs } = this.#options
    for (const [nodeId, isFailed] of isFailedByNode) {
      const history = this.#histories.get(nodeId)
      if (isFailed && history === undefined) {
        this.#histories.set(nodeId, { waitMs: replaceAfterMs, failedMs: nowMs, returnedMs: 0 })
      } else if (isFailed && history !== undefined && history.failedMs === undefined) {
        const wasStable = nowMs - history.returnedMs >= replaceAfterMaxMs
        history.waitMs = wasStable ? replaceAfterMs : Math.min(2 * history.waitMs, replaceAfterMaxMs)
        history.failedMs = nowMs
      } else if (!isFailed && history?.failedMs !== undefined) {
        history.failedMs = undefined
        history.returnedMs = nowMs
      }
    }
    for (const nodeId of this.#histories.keys())
      if (!isFailedByNode.has(nodeId)) this.#histories.delete(nodeId)
  }

  /** Whether the node has been absent so long that others should take its replicas. */
  shouldReplace(nodeId: string, nowMs: number): boolean {
    const history = this.#histories.get(nodeId)
    return history?.failedMs !== undefined && nowMs - history.failedMs >= history.waitMs
  }
}
