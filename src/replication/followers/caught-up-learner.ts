/**
 * Decides whether a learner (a replica that is being copied from its primary) has caught up. The copy ends with a
 * SYNC_END frame, which names a log position. At that position, the learner must have the same number of entries and
 * the same digests as its primary (R146). This check is independent of the copying, so it detects bugs in the
 * copying.
 */

import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { encodeSyncState, SyncStatus } from '../../wire/peers/replica-frames.ts'
import type { NodeState } from '../state/node-state.ts'
import { differingBuckets } from '../state/replicas/digests.ts'
import type { Replica } from '../state/replicas/replica.ts'

/**
 * Ends the sync attempt if the learner has reached the final position. Call it after SYNC_END and each log record.
 * @returns the frame that reports the result to the primary, or undefined if no attempt ended
 */
export function concludeCopy(replica: Replica, node: NodeState): Uint8Array | undefined {
  if (replica.state.kind !== 'learner') return undefined
  const { learner } = replica.state
  const { session, phase } = learner
  const { partition, partitionEpoch, lastSequence } = replica
  if (phase.kind !== 'syncing' || phase.end === undefined || lastSequence < phase.end.lastSequence)
    return undefined
  const { attempt, end } = phase
  const syncName = { partition, partitionEpoch, session, attempt }
  if (end.content !== undefined && isRuleEnabled(node.brokenRules, 'copy-compared')) {
    const { low, high } = differingBuckets(end.content.digests, node.engine.digest(partition))
    const digestsDiffer = low !== 0 || high !== 0
    if (digestsDiffer || end.content.entries !== node.engine.entries(partition)) {
      learner.distrustsDigests ||= !digestsDiffer
      learner.resetVerification()
      return encodeSyncState({ ...syncName, status: SyncStatus.differs, low, high })
    }
  }
  learner.phase = { kind: 'caught-up', attempt }
  return encodeSyncState({ ...syncName, status: SyncStatus.caughtUp, low: 0, high: 0 })
}
