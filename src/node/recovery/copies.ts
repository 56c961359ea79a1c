/** Reports a node's copies of partitions, and chooses the copies with which a forced recovery continues. */

import { COMPLETE_COPIES_TOPIC, COPIES_TOPIC } from '../../control/copy-positions.ts'
import type { SpareCopies } from '../../replication/state/replicas/spare-copies.ts'
import type { ForceRecoveryReply } from '../../wire/services/admin.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'

/** Where the log of a copy ends, and whether it is in `memory` or a `snapshot`. A tuple, since thousands are sent. */
export type CopyPosition = readonly [epoch: number, sequence: number, source: string]

/** Returns null if the node has no complete copy, and would therefore start the partition empty (R46). */
export function copyOf(spares: SpareCopies, partition: number): CopyPosition | null {
  const copy = spares.copyOf(partition)
  return copy === undefined ? null : [copy.epoch, copy.sequence, copy.source]
}

/**
 * Reports this node's copies to other nodes, so that a partition that lost its majority starts over from the best copy.
 */
export function copiesModule(node: NodeContext): NodeModule {
  const start = (): void => {
    node.control.calls.serve(COPIES_TOPIC, async ({ from, to }) => {
      const { incarnation, dataPlane } = node
      const copies = dataPlane?.topology.partitions.slice(from, to).flatMap((_, i) => {
        const copy = dataPlane.replicator.spares.copyOf(from + i)
        if (copy === undefined) return []
        const { epoch, sequence, stop } = copy
        if (stop === undefined) return { partition: from + i, epoch, sequence }
        const { log: _log, ...stoppedBy } = stop
        return { partition: from + i, epoch, sequence, stoppedBy }
      })
      return { incarnation, copies: copies ?? [] }
    })
    node.control.calls.serve(COMPLETE_COPIES_TOPIC, async ({ copies }) => {
      for (const copy of copies)
        node.dataPlane?.replicator.spares.confirm(copy.partition, copy, copy.partitionEpoch)
      return {}
    })
  }
  return { start }
}

/**
 * Chooses the longest log of each partition, as an ordinary failover does. Among equal copies, the node with the fewest
 * primaries so far wins.
 * @param copiesBySurvivor the copies, indexed by surviving node and then by partition
 * @returns in `newPrimaries`, the index of the survivor that becomes the new primary of each partition
 */
export function bestCopies(copiesBySurvivor: readonly (readonly (CopyPosition | null | undefined)[])[]): {
  readonly newPrimaries: number[]
  readonly counts: Omit<ForceRecoveryReply, 'survivors' | 'lost'>
} {
  const counts = { fromMemory: 0, fromSnapshots: 0, empty: 0 }
  const survivors = copiesBySurvivor.map((copies, index) => ({ copies, index, primaries: 0 }))
  const newPrimaries = (copiesBySurvivor[0] ?? []).map((_, p) => {
    const newPrimary = survivors.reduce((best, candidate) =>
      (compareLogEnds(candidate.copies[p], best.copies[p]) || best.primaries - candidate.primaries) > 0
        ? candidate
        : best,
    )
    newPrimary.primaries++
    const source = newPrimary.copies[p]?.[2]
    counts[source === undefined ? 'empty' : source === 'memory' ? 'fromMemory' : 'fromSnapshots']++
    return newPrimary.index
  })
  return { newPrimaries, counts }
}

function compareLogEnds(a: CopyPosition | null | undefined, b: CopyPosition | null | undefined): number {
  if (!a || !b) return Number(Boolean(a)) - Number(Boolean(b))
  return a[0] - b[0] || a[1] - b[1]
}
