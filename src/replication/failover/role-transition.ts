/**
 * Decides how a new topology record changes this node's role in one partition, without side effects.
 *
 * A node may miss some epochs. So a primary continues to serve only if the record shows that it was primary throughout
 * (R38). Otherwise it takes over again, which is always safe. The evidence is the list `unsettled`: each commit that
 * changes the primary or the in-sync set adds the replaced pair to it, and only a serving primary empties it.
 */

import type { NodeIndex, PartitionRecord } from '../../topology/topology.ts'
import { isInUnsettledSet } from '../../topology/validity.ts'
import type { Role } from '../state/replicas/role.ts'

/** The part of a replica that the decision needs. */
export interface ReplicaRole {
  readonly partitionEpoch: number
  readonly state: Role
}

export type RoleTransition =
  /** There is no replica, and none is needed. */
  | { readonly kind: 'none' }
  /** The record is older than the adopted epoch, or contradicts it. */
  | { readonly kind: 'ignore' }
  /** The role stays. The record's learners and unsettled sets may have changed. */
  | { readonly kind: 'keep' }
  /** First epoch of the partition: all logs are empty, and its primary serves at once. */
  | { readonly kind: 'begin' }
  /** This node was primary in all epochs since the one that it holds, and continues to serve. */
  | { readonly kind: 'lead-on' }
  | { readonly kind: 'take-over' }
  | { readonly kind: 'follow' }
  /** A learner whose session continues under another epoch. */
  | { readonly kind: 'learn-on' }
  /** The node becomes a learner in a new sync session. */
  | { readonly kind: 'learn'; readonly session: number }
  /** The node has left the in-sync set, but retains its data (role `'kept'`), because a takeover may still need it. */
  | { readonly kind: 'set-aside' }
  /** The role has ended: memory is freed. */
  | { readonly kind: 'drop' }

const FIRST_EPOCH = 1

/**
 * Chooses the transition that the record requires.
 * @param followsWrongPrimary whether the replica follows a primary other than the one that the record names (R100)
 */
export function roleTransition(
  record: PartitionRecord,
  self: NodeIndex,
  replica: ReplicaRole | undefined,
  followsWrongPrimary = false,
): RoleTransition {
  const session = record.learners.find((learner) => learner.node === self)?.session
  const assignedRole =
    self < 0
      ? 'none'
      : record.primary === self
        ? 'primary'
        : record.inSync.includes(self)
          ? 'backup'
          : session !== undefined
            ? 'learner'
            : isInUnsettledSet(record, self)
              ? 'kept'
              : 'none'
  if (replica === undefined) {
    switch (assignedRole) {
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
  if (record.partitionEpoch < replica.partitionEpoch) return { kind: 'ignore' }
  const { state } = replica
  const mustEnterEpoch = record.partitionEpoch > replica.partitionEpoch || followsWrongPrimary
  switch (assignedRole) {
    case 'none':
      return { kind: 'drop' }
    case 'kept':
      if (mustEnterEpoch) return { kind: 'set-aside' }
      return { kind: state.kind === 'kept' ? 'keep' : 'ignore' }
    case 'learner':
      if (state.kind === 'learner' && state.learner.session === session)
        return { kind: mustEnterEpoch ? 'learn-on' : 'keep' }
      return { kind: 'learn', session: session as number }
    case 'backup':
      if (mustEnterEpoch) return { kind: 'follow' }
      return { kind: state.kind === 'backup' ? 'keep' : 'ignore' }
    case 'primary':
      if (!mustEnterEpoch)
        return { kind: state.kind === 'primary' || state.kind === 'taking-over' ? 'keep' : 'ignore' }
      return {
        kind:
          state.kind === 'primary' && wasPrimaryThroughout(record, self, replica) ? 'lead-on' : 'take-over',
      }
  }
}

/** Whether this node was primary in every epoch from the replica's to the record's (R38). */
function wasPrimaryThroughout(record: PartitionRecord, self: NodeIndex, replica: ReplicaRole): boolean {
  const epochsPassed = record.partitionEpoch - replica.partitionEpoch
  const { unsettled } = record
  if (record.recoveredAt > replica.partitionEpoch) return false
  if (epochsPassed === 1) return true
  // A pair of primary and in-sync set is listed once, however often it recurs. So the list does not show which pairs
  // are recent, and all of them must name this node as primary.
  return unsettled.length > 0 && unsettled.every((set) => set.primary === self)
}
