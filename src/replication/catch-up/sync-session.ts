/**
 * State of one learner's sync session at the primary. sync-source.ts drives it.
 *
 * ```
 * queued ─► copying ─► caught-up ─► promoting
 *   ▲__________│___________│
 * ```
 *
 * All state of a copy belongs to its attempt, and ends with the phase `copying` (R145). No attempt begins from
 * `promoting`: while the outcome of that proposal is unknown, the learner may become a member at any moment, so it must
 * stay caught up (R44). A new epoch of the partition voids the proposal.
 */

import type { NodeIndex } from '../../topology/topology.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import type { SyncAttempt } from './sync-attempt.ts'

export type SyncPhase =
  | { readonly kind: 'queued'; readonly notBeforeMs: number }
  | { readonly kind: 'copying'; readonly attempt: SyncAttempt }
  | { readonly kind: 'caught-up' }
  | { readonly kind: 'promoting'; readonly sinceMs: number; readonly partitionEpoch: number }

export class SyncSession {
  readonly replica: Replica
  readonly learner: FollowerProgress
  readonly #termEpoch: number
  #phase: SyncPhase = { kind: 'queued', notBeforeMs: 0 }
  /** Whether the learner has begun an attempt. Only then does its log position refer to this primary's log. */
  isOnLog = false
  /**
   * When an attempt first began to overwrite the learner's earlier copy. Undefined before that, and once it is caught
   * up.
   */
  overwritingSinceMs: number | undefined
  failures = 0

  constructor(replica: Replica, learner: FollowerProgress) {
    this.replica = replica
    this.learner = learner
    this.#termEpoch = replica.termEpoch
  }

  get node(): NodeIndex {
    return this.learner.node
  }

  get phase(): SyncPhase {
    return this.#phase
  }

  get attempt(): SyncAttempt | undefined {
    return this.#phase.kind === 'copying' ? this.#phase.attempt : undefined
  }

  /** Whether the learner was promoted or dropped, or another node may have been its primary meanwhile. */
  get isOver(): boolean {
    const { role, termEpoch, learners } = this.replica
    return role !== 'primary' || termEpoch !== this.#termEpoch || !learners.includes(this.learner)
  }

  enter(phase: SyncPhase): void {
    this.attempt?.close()
    this.#phase = phase
  }
}
