/**
 * Nodes store the outcomes of writes by operation id, to answer retries. A learner (a replica that is being copied)
 * must discard its earlier outcomes, because it receives those of its primary (R41).
 */

import type { OperationTable } from '../clients/operation-table.ts'
import type { Replica } from './replica.ts'

/**
 * Discards the earlier outcomes, once per sync attempt. Call it before each frame or log record that follows
 * SYNC_BEGIN. At SYNC_BEGIN itself it would be too early, because the partition may still start over with this copy.
 * After the first record it would be too late, because that record's outcome would be discarded too.
 */
export function forgetEarlierIds({ state, partition }: Replica, operations: OperationTable): void {
  if (state.kind !== 'learner' || !state.learner.hasEarlierIds) return
  state.learner.hasEarlierIds = false
  operations.forget(partition)
}
