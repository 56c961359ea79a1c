/**
 * Removes duplicate cluster-wide events when the events of several nodes are merged. Every node reports the
 * cluster-wide events that it sees, so that the events survive the loss of any one node. This filter keeps only the
 * first report of each event.
 *
 * Reports describe the same event if they have the same kind and `cause`, come from different nodes and are close in
 * time.
 */

import type { EventMessage } from '../../wire/services/admin.ts'

/**
 * Two reports can describe the same event only if their timestamps differ by at most this much. Nodes see an event
 * within seconds of each other, so most of this time is a margin for clock skew.
 */
const SAME_WITHIN_MS = 60_000
const REMEMBERED_MAX = 2000

interface Seen {
  readonly first: EventMessage
  readonly nodeIds: Set<string>
}

export class ClusterEventFilter {
  readonly #seen: Seen[] = []

  /** Returns false if another node has already reported the event. Call this method once per event, in time order. */
  isFirst(event: EventMessage): boolean {
    const { kind, cause, nodeId, timeMs } = event
    if (!cause) return true
    const distance = ({ first }: Seen): number => Math.abs(first.timeMs - timeMs)
    const [same] = this.#seen
      .filter(({ first, nodeIds }) => first.kind === kind && first.cause === cause && !nodeIds.has(nodeId))
      .sort((a, b) => distance(a) - distance(b))
    if (same !== undefined && distance(same) <= SAME_WITHIN_MS) {
      same.nodeIds.add(nodeId)
      return false
    }
    if (this.#seen.push({ first: event, nodeIds: new Set([nodeId]) }) > REMEMBERED_MAX) this.#seen.shift()
    return true
  }
}
