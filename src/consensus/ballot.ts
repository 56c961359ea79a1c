/**
 * Orders the Paxos ballots of one slot by round, and then by the proposer's name, so that ballots of different
 * proposers are never equal.
 */

import type { Ballot } from '../wire/peers/control-frames.ts'

/** Returns a negative number, zero or a positive number if `a` is below, equal to or above `b`. */
export function compareBallots(a: Ballot, b: Ballot): number {
  if (a.round !== b.round) return a.round - b.round
  return a.proposer === b.proposer ? 0 : a.proposer < b.proposer ? -1 : 1
}
