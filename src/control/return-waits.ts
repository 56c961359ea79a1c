/**
 * Ends the wait for a node that stopped in an orderly way with partitions that no other node took over
 * (docs/internals/replication.md, R161).
 *
 * Every node counts on its own monotonic clock, from when it first sees that node as failed. So no count ends early,
 * and neither a new coordinator nor a restarted one prolongs the wait.
 *
 * Bounded: one entry for each node of the topology.
 */

import type { TopologyChange } from '../topology/changes.ts'
import { KEPT_WAIT_MS } from '../topology/kept-partitions.ts'
import type { Topology } from '../topology/topology.ts'

/** A process that has started in time gets this much longer to join, or to say that it is loading (node-phases.ts). */
const STARTING_MS = 30_000

export class ReturnWaits {
  readonly #isLinked: (nodeId: string) => boolean
  /** When each awaited process was first seen as failed, by incarnation. */
  #failedMs: ReadonlyMap<string, number> = new Map()

  /** @param isLinked whether a stream to the node is open, whatever its process */
  constructor(isLinked: (nodeId: string) => boolean) {
    this.#isLinked = isLinked
  }

  /** Returns the changes that end overdue waits. Call it on each tick. */
  changes({ nodes }: Topology, nowMs: number): TopologyChange[] {
    const awaited = nodes.filter(({ state, kept }) => state === 'failed' && kept !== undefined)
    if (awaited.length + this.#failedMs.size === 0) return []
    const sinceMs = (incarnation: string): number => this.#failedMs.get(incarnation) ?? nowMs
    this.#failedMs = new Map(awaited.map(({ incarnation }) => [incarnation, sinceMs(incarnation)]))
    return awaited.flatMap(({ nodeId, incarnation }): TopologyChange[] => {
      const limitMs = KEPT_WAIT_MS + (this.#isLinked(nodeId) ? STARTING_MS : 0)
      const isOver = nowMs - sinceMs(incarnation) >= limitMs
      return isOver ? [{ kind: 'WaitEnded', process: { nodeId, incarnation } }] : []
    })
  }
}
