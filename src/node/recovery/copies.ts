/** What survivors hold of each partition, and which of these copies a forced recovery continues with. */

import type { LogEnd } from '../../replication/state/replicas/log-end.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { RecoveredPartitions } from '../../wire/admin-recovery.ts'

/** Where the log of a copy ends. A tuple, since thousands are sent as JSON. */
export type Copy = readonly [epoch: number, sequence: number, source: 'memory' | 'snapshot']

/** Null: the node would start the partition empty. So does a learner that is not whole (R46). */
export function copyOf(replica: Replica | undefined, loaded: LogEnd | undefined): Copy | null {
  if (loaded !== undefined) return [loaded.epoch, loaded.sequence, 'snapshot']
  if (replica === undefined || (replica.state.kind === 'learner' && !replica.state.learner.isWhole))
    return null
  return [replica.lastEpoch, replica.lastSequence, 'memory']
}

/**
 * Chooses the longest log of each partition, as a takeover does. Equal copies are spread over their holders.
 * @param held by survivor and partition
 * @returns `heirs`: by partition, the index of the survivor
 */
export function bestCopies(held: readonly (readonly (Copy | null)[])[]): {
  readonly heirs: number[]
  readonly counts: RecoveredPartitions
} {
  const counts = { fromMemory: 0, fromSnapshots: 0, empty: 0 }
  const survivors = held.map((copies, index) => ({ copies, index, primaries: 0 }))
  const heirs = (held[0] ?? []).map((_, p) => {
    const heir = survivors.reduce((best, one) =>
      (compare(one.copies[p], best.copies[p]) || best.primaries - one.primaries) > 0 ? one : best,
    )
    heir.primaries++
    const source = heir.copies[p]?.[2]
    counts[source === undefined ? 'empty' : source === 'memory' ? 'fromMemory' : 'fromSnapshots']++
    return heir.index
  })
  return { heirs, counts }
}

function compare(a: Copy | null | undefined, b: Copy | null | undefined): number {
  if (!a || !b) return Number(Boolean(a)) - Number(Boolean(b))
  return a[0] - b[0] || a[1] - b[1]
}
