/**
 * Nodes store the outcomes of writes by operation id, to answer retries. A learner (a replica that is being copied)
 * must discard its earlier outcomes, because it receives those of its primary (R41).
 */

import type { OperationTable } from '../clients/operation-table.ts'
import type { Replica } from './replica.ts'

/**
 * Discards the learner's old outcomes, once per attempt to copy the partition. Call it before each frame or log record
 * that follows SYNC_BEGIN, the attempt's first frame. SYNC_BEGIN itself is too early: if the primary dies then, the
 * partition may be recovered from the learner's old data. After the first record is too late, because that record's
 * outcome would be discarded too.
 */
export function discardOldOutcomes({ state, partition }: Replica, operations: OperationTable): void {
  if (state.kind !== 'learner' || !state.learner.hasOldOutcomes) return
  state.learner.hasOldOutcomes = false
  operations.forget(partition)
}
