/**
 * Every node reports the events of the cluster that it sees, so that they outlive any one node. Where the events of
 * several nodes are merged, this filter keeps the first report of each.
 *
 * Reports are the same event if they have the same kind and `cause`, come from different nodes and are close in time.
 */

import type { EventMessage } from '../../wire/admin.ts'

/** Nodes see an event within seconds. The rest is for clocks that differ. */
const SAME_WITHIN_MS = 60_000
const REMEMBERED_MAX = 2000

interface Seen {
  readonly first: EventMessage
  readonly nodeIds: Set<string>
}

export class ClusterEventFilter {
  readonly #seen: Seen[] = []

  /** Call it once for each event, in order of time. @returns false if another node has reported the event */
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
