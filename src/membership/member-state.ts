/**
 * The liveness state of one process, and the rules for merging two nodes' reports of that state.
 *
 * - A process that has left or is proven dead stays that way, regardless of counters. If its node restarts, the new
 *   process has a separate state.
 * - Otherwise the report with the higher counter wins. With equal counters, the worse status wins.
 *
 * Only the process itself raises its counter. No other process can therefore refute a suspicion, or a death that was
 * inferred from silence.
 *
 * The merge is commutative, associative and idempotent, so nodes that have received the same reports agree, regardless
 * of the order.
 */

import type { MemberStatus } from '../wire/peers/gossip-frames.ts'

export interface MemberState {
  readonly counter: number
  readonly status: MemberStatus
  readonly proven: boolean
}

const RANKS: Readonly<Record<MemberStatus, number>> = { alive: 0, suspect: 1, dead: 2, left: 3 }

/** Whether the process is gone for good. */
export function isFinal(state: MemberState): boolean {
  return state.proven || state.status === 'left'
}

export function joinStates(a: MemberState, b: MemberState): MemberState {
  if (isFinal(a) || isFinal(b)) {
    return {
      counter: Math.max(a.counter, b.counter),
      status: a.status === 'left' || b.status === 'left' ? 'left' : 'dead',
      proven: a.proven || b.proven,
    }
  }
  if (a.counter !== b.counter) return a.counter > b.counter ? a : b
  return RANKS[a.status] >= RANKS[b.status] ? a : b
}

export function sameState(a: MemberState, b: MemberState): boolean {
  return a.counter === b.counter && a.status === b.status && a.proven === b.proven
}
