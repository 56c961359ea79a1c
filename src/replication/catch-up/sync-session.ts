/**
 * The primary's state of one sync session, which brings a new or outdated replica (a learner) up to date. The session
 * makes attempts to copy the partition until one succeeds. The primary then proposes to promote the learner to the
 * in-sync set. sync-source.ts moves the session through these phases:
 *
 * ```
 * queued ─► copying ─► caught-up ─► promoting
 *   ▲__________│___________│
 * ```
 *
 * The progress of an attempt is discarded when the phase `copying` ends (R145). No attempt begins from
 * `promoting`: while the proposed promotion is undecided, the learner may become a member at any moment, so it must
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
  /** The epoch in which this node became primary. If the replica's value differs, there was another takeover. */
  readonly #primarySinceEpoch: number
  #phase: SyncPhase = { kind: 'queued', notBeforeMs: 0 }
  /** Whether the learner has begun an attempt. Only then does its log position refer to this primary's log. */
  followsPrimaryLog = false
  /**
   * The time at which an attempt first began to overwrite the learner's old data. Undefined before the first attempt,
   * and after the learner has caught up.
   */
  overwritingSinceMs: number | undefined
  failures = 0

  constructor(replica: Replica, learner: FollowerProgress) {
    this.replica = replica
    this.learner = learner
    this.#primarySinceEpoch = replica.termEpoch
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

  /**
   * Whether the session has ended: the learner was promoted or dropped, or this node did not stay primary throughout.
   */
  get isOver(): boolean {
    const { role, termEpoch, learners } = this.replica
    return role !== 'primary' || termEpoch !== this.#primarySinceEpoch || !learners.includes(this.learner)
  }

  enter(phase: SyncPhase): void {
    this.attempt?.close()
    this.#phase = phase
  }
}
