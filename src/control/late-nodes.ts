/**
 * After an orderly stop of all nodes, some may start later than the others. Only the snapshot of its last primaries
 * proves that a partition is current, so a start-over without one of them would empty it. This class has such a
 * partition listed as kept by the late nodes instead, so that it waits for them
 * (docs/internals/replication/recovery.md, R179).
 *
 * Bounded: one entry for each node of the topology.
 */

import type { TopologyChange } from '../topology/changes.ts'
import { isSupported } from '../topology/feature-levels/features.ts'
import { groupOfPartition } from '../topology/placement/groups.ts'
import type { Topology } from '../topology/topology.ts'
import type { CopyPositions } from './copy-positions.ts'

export type PartitionsKept = Extract<TopologyChange, { kind: 'PartitionsKept' }>

export class LateNodes {
  readonly #positions: CopyPositions
  /** The incarnations of the failed processes for which partitions wait, or have waited. */
  #awaited: ReadonlySet<string> = new Set()

  constructor(positions: CopyPositions) {
    this.#positions = positions
  }

  /** Notes which processes are awaited, so that a wait which has ended does not begin again. */
  observe({ nodes }: Topology): void {
    this.#awaited = new Set(
      nodes.flatMap(({ state, kept, incarnation }) =>
        state === 'failed' && (kept !== undefined || this.#awaited.has(incarnation)) ? incarnation : [],
      ),
    )
  }

  /**
   * Returns the changes that make partitions wait for late nodes.
   * @param partitions the partitions that are about to start over from the surveyed copies
   */
  changes(topology: Topology, partitions: readonly number[]): PartitionsKept[] {
    if (partitions.length === 0 || !isSupported(topology, 'keepAfterLoss')) return []
    if (!this.#positions.showsOrderlyStop(topology)) return []
    const mayReturn = topology.nodes.map(
      ({ state, kept, incarnation }) =>
        state === 'failed' && (kept !== undefined || !this.#awaited.has(incarnation)),
    )
    const waits = partitions.flatMap((partition) => {
      const record = topology.partitions[partition]
      if (record === undefined || !needsCurrentCopy(topology, partition)) return []
      const missing = this.#positions.unsavedPrimaries(topology, record, partition)
      return missing.every((node) => mayReturn[node]) ? missing.map((node) => ({ node, partition })) : []
    })
    return topology.nodes.flatMap(({ nodeId, incarnation }, index) => {
      const kept = waits.flatMap(({ node, partition }) => (node === index ? partition : []))
      return kept.length === 0
        ? []
        : { kind: 'PartitionsKept', process: { nodeId, incarnation }, partitions: kept }
    })
  }
}

/** Whether a region of the partition keeps its entries with a current copy, and only then (R143, R176). */
function needsCurrentCopy(topology: Topology, partition: number): boolean {
  const name = groupOfPartition(topology, partition)?.name
  return topology.regions.some(
    ({ group, keepAfterLoss, write }) => group === name && keepAfterLoss !== true && write === undefined,
  )
}
