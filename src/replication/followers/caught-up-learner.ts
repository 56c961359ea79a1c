/**
 * Decides whether a learner has caught up: at the log position that SYNC_END names, it must have the same number of
 * entries and the same digests as its primary (R146). The check is independent of the copying, so it detects its bugs.
 */

import { keeps } from '../../kernel/rule-switch.ts'
import { encodeSyncState, SyncStatus } from '../../wire/replica-frames.ts'
import type { NodeState } from '../state/node-state.ts'
import { differing } from '../state/replicas/digests.ts'
import type { Replica } from '../state/replicas/replica.ts'

/**
 * To be called after SYNC_END and after each log record.
 * @returns the frame for the primary, if the attempt has ended
 */
export function concludeCopy(replica: Replica, node: NodeState): Uint8Array | undefined {
  if (replica.state.kind !== 'learner') return undefined
  const { learner } = replica.state
  const { session, phase } = learner
  const { partition, partitionEpoch, lastSequence } = replica
  if (phase.kind !== 'syncing' || phase.end === undefined || lastSequence < phase.end.lastSequence)
    return undefined
  const { attempt, end } = phase
  const name = { partition, partitionEpoch, session, attempt }
  if (end.content !== undefined && keeps(node.brokenRules, 'copy-compared')) {
    const { low, high } = differing(end.content.digests, node.engine.digest(partition))
    const digestsDiffer = low !== 0 || high !== 0
    if (digestsDiffer || end.content.entries !== node.engine.entries(partition)) {
      learner.distrustsDigests ||= !digestsDiffer
      learner.refute()
      return encodeSyncState({ ...name, status: SyncStatus.differs, low, high })
    }
  }
  learner.phase = { kind: 'caught-up', attempt }
  return encodeSyncState({ ...name, status: SyncStatus.caughtUp, low: 0, high: 0 })
}
