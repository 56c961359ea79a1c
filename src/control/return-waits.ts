/**
 * A node may shut down with partitions that no other node could take. The topology lists them in the node's `kept`
 * field, and they wait for its return. This class ends that wait when it has lasted too long
 * (docs/internals/replication/recovery.md, R161).
 *
 * Every node measures the wait on its own monotonic clock, from when it first sees the stopped node as failed. The wait
 * therefore never ends early, and a change of coordinator does not prolong it.
 *
 * Bounded: one entry for each node of the topology.
 */

import type { TopologyChange } from '../topology/changes.ts'
import { KEPT_WAIT_MS } from '../topology/kept-partitions.ts'
import type { Topology } from '../topology/topology.ts'

/** A process that has started in time gets this much longer to join, or to say that it is loading (node-phases.ts). */
const STARTUP_GRACE_MS = 30_000

export class ReturnWaits {
  readonly #isLinked: (nodeId: string) => boolean
  /** When each awaited process was first seen as failed, by incarnation. */
  #failedSinceMs: ReadonlyMap<string, number> = new Map()

  /** @param isLinked whether a stream to any process of the node is open */
  constructor(isLinked: (nodeId: string) => boolean) {
    this.#isLinked = isLinked
  }

  /** Returns the changes that end overdue waits. Call it on each tick. */
  changes({ nodes }: Topology, nowMs: number): TopologyChange[] {
    const awaitedNodes = nodes.filter(({ state, kept }) => state === 'failed' && kept !== undefined)
    if (awaitedNodes.length + this.#failedSinceMs.size === 0) return []
    const sinceMs = (incarnation: string): number => this.#failedSinceMs.get(incarnation) ?? nowMs
    this.#failedSinceMs = new Map(awaitedNodes.map(({ incarnation }) => [incarnation, sinceMs(incarnation)]))
    return awaitedNodes.flatMap(({ nodeId, incarnation }): TopologyChange[] => {
      const limitMs = KEPT_WAIT_MS + (this.#isLinked(nodeId) ? STARTUP_GRACE_MS : 0)
      const isOverdue = nowMs - sinceMs(incarnation) >= limitMs
      return isOverdue ? [{ kind: 'WaitEnded', process: { nodeId, incarnation } }] : []
    })
  }
}
