/**
 * A voter's acceptor in single-decree Paxos (Lamport, "Paxos Made Simple", 2001), with one instance (slot) per topology
 * epoch.
 *
 * The acceptor votes only in the slot after the newest known epoch, so it keeps at most one promise and one accepted
 * value. Earlier slots are decided. A later slot waits until this node has learned the preceding epochs, which may
 * remove the node from the voters.
 *
 * Invariants:
 * - The acceptor accepts no ballot below its promise.
 * - Every answer is on disk before it is sent. If `persist` is set, the caller must write `state` durably before it
 *   sends `vote`. Even without `persist`, the caller must wait for earlier writes, because the answer may repeat a vote
 *   that is still being written.
 */

import type { AcceptedValue, Ballot, Vote } from '../wire/peers/control-frames.ts'
import { compareBallots } from './ballot.ts'

/** The durable state of a voter. */
export interface AcceptorState {
  readonly slot: number
  readonly promised: Ballot | undefined
  readonly accepted: AcceptedValue | undefined
}

export interface Answer {
  readonly vote: Vote
  readonly persist: boolean
}

export class Acceptor {
  readonly voter: string
  #state: AcceptorState

  /**
   * @param epoch the last epoch this node knows
   * @param kept the persisted state; dropped if it belongs to an earlier slot
   */
  constructor(voter: string, epoch: number, kept?: AcceptorState) {
    this.voter = voter
    this.#state = kept !== undefined && kept.slot > epoch ? kept : open(epoch + 1)
  }

  get state(): AcceptorState {
    return this.#state
  }

  /**
   * The highest topology epoch that this voter knows to be decided, or for which it has accepted a value. An epoch with
   * an accepted value is included, because it may already be decided without this voter knowing.
   */
  get highestAccepted(): number {
    const { slot, accepted } = this.#state
    return accepted === undefined ? slot - 1 : slot
  }

  prepare(slot: number, ballot: Ballot): Answer {
    const closed = this.#closed(slot, ballot)
    if (closed !== undefined) return closed
    const { promised, accepted } = this.#state
    const order = promised === undefined ? 1 : compareBallots(ballot, promised)
    if (promised !== undefined && order < 0) return this.#refuse(slot, ballot, promised)
    if (order > 0) this.#state = { slot, promised: ballot, accepted }
    return { vote: { kind: 'promised', slot, ballot, voter: this.voter, accepted }, persist: order > 0 }
  }

  accept(slot: number, ballot: Ballot, value: Uint8Array): Answer {
    const closed = this.#closed(slot, ballot)
    if (closed !== undefined) return closed
    const { promised, accepted } = this.#state
    if (promised !== undefined && compareBallots(ballot, promised) < 0)
      return this.#refuse(slot, ballot, promised)
    const repeated = accepted !== undefined && compareBallots(ballot, accepted.ballot) === 0
    if (!repeated) this.#state = { slot, promised: ballot, accepted: { ballot, value } }
    return { vote: { kind: 'accepted', slot, ballot, voter: this.voter }, persist: !repeated }
  }

  /**
   * Records that the topology of `epoch` is decided. The acceptor no longer votes on that epoch or any earlier epoch.
   */
  learned(epoch: number): void {
    if (epoch >= this.#state.slot) this.#state = open(epoch + 1)
  }

  #closed(slot: number, ballot: Ballot): Answer | undefined {
    const epoch = this.#state.slot - 1
    if (slot === epoch + 1) return undefined
    const kind = slot <= epoch ? 'decided' : 'behind'
    return { vote: { kind, slot, ballot, voter: this.voter, epoch }, persist: false }
  }

  #refuse(slot: number, ballot: Ballot, promised: Ballot): Answer {
    return { vote: { kind: 'refused', slot, ballot, voter: this.voter, promised }, persist: false }
  }
}

function open(slot: number): AcceptorState {
  return { slot, promised: undefined, accepted: undefined }
}
