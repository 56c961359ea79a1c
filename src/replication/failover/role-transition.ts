/**
 * Decides what a newly learned record means for one partition at this node, without side effects.
 *
 * Epochs may be skipped. So a primary continues to serve only if the record shows that it was primary throughout (R38):
 * each commit that changes the sets adds the replaced pair to `unsettled`, and only the serving primary of an epoch
 * empties that list. Otherwise the node takes over again, which is always safe.
 */

import type { NodeIndex, PartitionRecord } from '../../topology/topology.ts'
import { isKept } from '../../topology/validity.ts'
import type { Role } from '../state/replicas/role.ts'

/** The part of a replica that the decision needs. */
export interface HeldReplica {
  readonly partitionEpoch: number
  readonly state: Role
}

export type PartitionChange =
  /** There is no replica, and none is needed. */
  | { readonly kind: 'none' }
  /** The record is older than the adopted epoch, or contradicts it. */
  | { readonly kind: 'ignore' }
  /** The role stays. The record's learners and unsettled sets may have changed. */
  | { readonly kind: 'keep' }
  /** First epoch of the partition: all logs are empty, and its primary serves at once. */
  | { readonly kind: 'begin' }
  /** Was primary throughout, and still is. */
  | { readonly kind: 'lead-on' }
  | { readonly kind: 'take-over' }
  | { readonly kind: 'follow' }
  /** A learner whose session continues under another epoch. */
  | { readonly kind: 'learn-on' }
  /** A new sync session. */
  | { readonly kind: 'learn'; readonly session: number }
  /** The role has ended, but an unsettled set names this node: its data may be needed. */
  | { readonly kind: 'set-aside' }
  /** The role has ended: memory is freed. */
  | { readonly kind: 'drop' }

const FIRST_EPOCH = 1

/** @param isOverruled whether the replica follows another primary than the record names (R100) */
export function roleTransition(
  record: PartitionRecord,
  self: NodeIndex,
  held: HeldReplica | undefined,
  isOverruled = false,
): PartitionChange {
  const session = record.learners.find((learner) => learner.node === self)?.session
  const wanted =
    self < 0
      ? 'none'
      : record.primary === self
        ? 'primary'
        : record.inSync.includes(self)
          ? 'backup'
          : session !== undefined
            ? 'learner'
            : isKept(record, self)
              ? 'kept'
              : 'none'
  if (held === undefined) {
    switch (wanted) {
      case 'none':
      case 'kept':
        return { kind: 'none' }
      case 'primary':
        return { kind: record.partitionEpoch === FIRST_EPOCH ? 'begin' : 'take-over' }
      case 'backup':
        return { kind: record.partitionEpoch === FIRST_EPOCH ? 'begin' : 'follow' }
      case 'learner':
        return { kind: 'learn', session: session as number }
    }
  }
  if (record.partitionEpoch < held.partitionEpoch) return { kind: 'ignore' }
  const { state } = held
  const isNew = record.partitionEpoch > held.partitionEpoch || isOverruled
  switch (wanted) {
    case 'none':
      return { kind: 'drop' }
    case 'kept':
      if (isNew) return { kind: 'set-aside' }
      return { kind: state.kind === 'kept' ? 'keep' : 'ignore' }
    case 'learner':
      if (state.kind === 'learner' && state.learner.session === session)
        return { kind: isNew ? 'learn-on' : 'keep' }
      return { kind: 'learn', session: session as number }
    case 'backup':
      if (isNew) return { kind: 'follow' }
      return { kind: state.kind === 'backup' ? 'keep' : 'ignore' }
    case 'primary':
      if (!isNew)
        return { kind: state.kind === 'primary' || state.kind === 'taking-over' ? 'keep' : 'ignore' }
      return { kind: state.kind === 'primary' && ledThroughout(record, self, held) ? 'lead-on' : 'take-over' }
  }
}

/** Whether this node was primary in every epoch since the held one (R38). */
function ledThroughout(record: PartitionRecord, self: NodeIndex, held: HeldReplica): boolean {
  const changes = record.partitionEpoch - held.partitionEpoch
  const { unsettled } = record
  if (record.recoveredAt > held.partitionEpoch) return false
  if (changes === 1) return true
  // A pair is listed once, however often it recurs. So the order of the list shows nothing, only its primaries do.
  return unsettled.length > 0 && unsettled.every((set) => set.primary === self)
}
