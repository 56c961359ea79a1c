/**
 * Log positions of the partitions that nodes have loaded from their snapshots. Each node sends its own once loading has
 * ended. The coordinator uses them to choose the new primary of a partition without a surviving in-sync member
 * (docs/internals/replication.md, "Loss of a majority"): the node whose log ends last, as in a takeover. They do not show which
 * replicas are in sync, and have no other use.
 *
 * Bounded: one list for each node of the topology, from one process each.
 */

import type { LogEnd } from '../replication/state/replicas/log-end.ts'
import { isUp, type NodeIndex, type Topology } from '../topology/topology.ts'
import type { LoadedPosition } from '../wire/control-frames.ts'

/** Time to wait for an absent node: the cluster can work without it. */
const AWAY_MS = 10_000
/** Time to wait for a connected node that is loading. Longer than loading may take (warm-start.ts). */
const LOADING_MS = 30_000

interface Memory {
  readonly incarnation: string
  readonly ends: ReadonlyMap<number, LogEnd>
}

export class SnapshotPositions {
  /** By node. */
  readonly #heard = new Map<string, Memory>()

  heard(nodeId: string, incarnation: string, remembered: readonly LoadedPosition[]): void {
    const ends = remembered.map(({ partition, epoch, sequence }) => [partition, { epoch, sequence }] as const)
    this.#heard.set(nodeId, { incarnation, ends: new Map(ends) })
  }

  /** Drops nodes that are no longer part of the topology. */
  keep(topology: Topology): void {
    for (const nodeId of this.#heard.keys())
      if (!topology.nodes.some((node) => node.nodeId === nodeId && node.state !== 'gone'))
        this.#heard.delete(nodeId)
  }

  /** Those of the nodes that have the newest content of a partition. Empty if none has any. */
  newest(topology: Topology, partition: number, nodes: readonly NodeIndex[]): NodeIndex[] {
    let best: LogEnd = { epoch: 0, sequence: 0 }
    let holders: NodeIndex[] = []
    for (const index of nodes) {
      const end = this.#memoryOf(topology, index)?.ends.get(partition)
      if (end === undefined) continue
      const order = end.epoch - best.epoch || end.sequence - best.sequence
      if (order > 0) holders = []
      if (order >= 0) {
        best = end
        holders.push(index)
      }
    }
    return holders
  }

  /**
   * How long to wait for nodes that have not sent their positions, counted from when the positions were first needed.
   * 0: all have sent them.
   */
  waitMs(topology: Topology, isLinked: (nodeId: string) => boolean): number {
    let waitMs = 0
    topology.nodes.forEach(({ nodeId, state }, index) => {
      if (state === 'gone' || (isUp(state) && this.#memoryOf(topology, index) !== undefined)) return
      waitMs = Math.max(waitMs, isLinked(nodeId) ? LOADING_MS : AWAY_MS)
    })
    return waitMs
  }

  #memoryOf(topology: Topology, index: NodeIndex): Memory | undefined {
    const node = topology.nodes[index]
    const memory = node && this.#heard.get(node.nodeId)
    return memory?.incarnation === node?.incarnation ? memory : undefined
  }
}
