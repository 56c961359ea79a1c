/**
 * Reports to the primary that a learner is whole, so that it can be promoted.
 */

import { encodeSyncState, SyncStatus } from '../../wire/replica-frames.ts'
import type { Replica } from '../state/replicas/replica.ts'

/** To be called after a learner applied log records. @returns the frame for its primary, if the learner became whole */
export function reportIfWhole({
  state,
  partition,
  partitionEpoch,
  lastSequence,
}: Replica): Uint8Array | undefined {
  if (state.kind !== 'learner' || !state.learner.reached(lastSequence)) return undefined
  const { session, phase } = state.learner
  const attempt = phase.kind === 'waiting' ? 0 : phase.attempt
  const name = { partition, partitionEpoch, session, attempt }
  return encodeSyncState({ ...name, status: SyncStatus.whole, low: 0, high: 0 })
}
