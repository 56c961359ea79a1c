/**
 * The roles of a node for one partition. `PERMITTED_NEXT_ROLES` lists the permitted changes.
 *
 * A node becomes primary only through a takeover, except in a partition's first epoch, when every log is empty. A node
 * without a role has no replica.
 */

import { CacheError } from '../../../kernel/errors.ts'
import type { NodeIndex } from '../../../topology/topology.ts'
import type { LearnerState } from './learner-state.ts'
import type { Takeover } from './takeover.ts'

export type Role =
  /** Orders the partition's operations and answers clients. */
  | { readonly kind: 'primary' }
  /** A newly named primary that does not serve yet. It fetches missing writes, and waits for earlier leases to end. */
  | { readonly kind: 'taking-over'; readonly takeover: Takeover }
  /** A follower, which holds a prefix of the primary's log. */
  | { readonly kind: 'backup' }
  /** A replica that is still being copied from the primary, and counts for no quorum. */
  | { readonly kind: 'learner'; readonly learner: LearnerState }
  /** A retained replica. It has left the in-sync set, but keeps its data unchanged while a takeover may need it. */
  | { readonly kind: 'kept' }

export type RoleName = Role['kind']

const PERMITTED_NEXT_ROLES: Readonly<Record<RoleName, readonly RoleName[]>> = {
  primary: ['backup', 'learner', 'taking-over', 'kept'],
  'taking-over': ['primary', 'backup', 'learner', 'taking-over', 'kept'],
  backup: ['taking-over', 'learner', 'backup', 'kept'],
  learner: ['backup', 'taking-over', 'learner', 'kept'],
  kept: ['backup', 'taking-over', 'learner', 'kept'],
}

/** The role after a change. @throws CacheError INTERNAL if the change is not permitted */
export function changeRole(from: Role, to: Role): Role {
  if (PERMITTED_NEXT_ROLES[from.kind].includes(to.kind)) return to
  throw new CacheError('INTERNAL', `a replica turned from ${from.kind} to ${to.kind}`)
}

export const PRIMARY: Role = { kind: 'primary' }
export const BACKUP: Role = { kind: 'backup' }
export const KEPT: Role = { kind: 'kept' }

/** The node index that means "no node" or "unknown node". */
export const NO_NODE: NodeIndex = -1
