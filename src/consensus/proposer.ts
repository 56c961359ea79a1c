/**
 * The Paxos proposer for one slot, which is the next topology epoch. The proposer sends `prepare` to a majority of the
 * voters, adopts the accepted value with the highest ballot among their promises, and asks a majority to accept that
 * value.
 *
 * A value adopted from another proposer may be decided instead of this proposer's own value, so the caller must check
 * which value was decided. A ballot is never used twice, even after a restart, because rounds only increase and the
 * proposer's name contains the process incarnation.
 *
 * The class is a state machine without a clock or a network. The caller sends the proposer's messages to every voter,
 * calls `retry` when an attempt takes too long, and drops the proposer once the slot is known to be decided. Retries
 * need jitter, because two proposers that prepare alternately can block each other.
 */

import { majorityOf } from '../topology/topology.ts'
import type { AcceptedValue, Ballot, Vote } from '../wire/peers/control-frames.ts'
import { compareBallots } from './ballot.ts'

/** The next action for the proposer's caller: a message to send, or a final result to handle. */
export type ProposerStep =
  | { readonly kind: 'prepare'; readonly slot: number; readonly ballot: Ballot }
  | {
      readonly kind: 'accept'
      readonly slot: number
      readonly ballot: Ballot
      readonly value: Uint8Array
    }
  | { readonly kind: 'decided'; readonly slot: number; readonly value: Uint8Array }
  /**
   * The proposer has stopped because there is nothing to propose: it has no value of its own, and no voter reported an
   * accepted value.
   */
  | { readonly kind: 'idle'; readonly slot: number }

type Phase = 'preparing' | 'accepting' | 'over'

export class Proposer {
  readonly slot: number
  readonly #voters: ReadonlySet<string>
  readonly #own: Uint8Array | undefined
  #phase: Phase = 'preparing'
  #ballot: Ballot
  /** The highest round seen. */
  #highestRound: number
  /** Whether a voter has promised a higher ballot to another proposer. */
  #contested = false
  #answered = new Set<string>()
  /** The accepted value with the highest ballot that any voter has reported in its promise. */
  #found: AcceptedValue | undefined
  #value: Uint8Array | undefined

  /**
   * @param name a proposer name that is unique to this process
   * @param voters the voters of the topology with epoch `slot` − 1
   * @param value the value to propose, or undefined to only complete a value of another proposer
   * @param round the first round, which must be higher than any round that this process has used for the slot
   */
  constructor(
    name: string,
    slot: number,
    voters: readonly string[],
    value: Uint8Array | undefined,
    round: number,
  ) {
    this.slot = slot
    this.#voters = new Set(voters)
    this.#own = value
    this.#ballot = { round, proposer: name }
    this.#highestRound = round
  }

  /** The highest round used or seen. */
  get round(): number {
    return this.#highestRound
  }

  get isOver(): boolean {
    return this.#phase === 'over'
  }

  /**
   * Returns the message of the current phase. The caller sends it at the start, and resends it to a voter that may have
   * missed it.
   */
  current(): ProposerStep | undefined {
    const { slot } = this
    const ballot = this.#ballot
    if (this.#phase === 'preparing') return { kind: 'prepare', slot, ballot }
    if (this.#phase === 'accepting' && this.#value !== undefined)
      return { kind: 'accept', slot, ballot, value: this.#value }
    return undefined
  }

  /**
   * Returns the message to send after an attempt has timed out. If a voter refused the ballot, the proposer starts a
   * higher ballot. Otherwise it repeats the current message, which may have been lost.
   */
  retry(): ProposerStep | undefined {
    if (this.#contested && this.#phase !== 'over') {
      this.#ballot = { round: ++this.#highestRound, proposer: this.#ballot.proposer }
      this.#contested = false
      this.#phase = 'preparing'
      this.#answered = new Set()
      this.#found = undefined
      this.#value = undefined
    }
    return this.current()
  }

  vote(vote: Vote): ProposerStep | undefined {
    if (vote.slot !== this.slot || this.#phase === 'over' || !this.#voters.has(vote.voter)) return undefined
    if (compareBallots(vote.ballot, this.#ballot) !== 0) return undefined
    switch (vote.kind) {
      case 'promised':
        return this.#phase === 'preparing' ? this.#promised(vote.voter, vote.accepted) : undefined
      case 'accepted':
        return this.#phase === 'accepting' ? this.#accepted(vote.voter) : undefined
      case 'refused':
        this.#highestRound = Math.max(this.#highestRound, vote.promised.round)
        this.#contested = true
        return undefined
      default:
        // Ignore the vote, because the voter is at an earlier or later epoch than this node. The caller brings the
        // lagging node up to date.
        return undefined
    }
  }

  #promised(voter: string, accepted: AcceptedValue | undefined): ProposerStep | undefined {
    this.#answered.add(voter)
    const found = this.#found
    if (accepted !== undefined && (found === undefined || compareBallots(accepted.ballot, found.ballot) > 0))
      this.#found = accepted
    if (!this.#isMajority()) return undefined
    this.#value = this.#found?.value ?? this.#own
    if (this.#value === undefined) {
      this.#phase = 'over'
      return { kind: 'idle', slot: this.slot }
    }
    this.#phase = 'accepting'
    this.#answered = new Set()
    return this.current()
  }

  #accepted(voter: string): ProposerStep | undefined {
    this.#answered.add(voter)
    if (!this.#isMajority() || this.#value === undefined) return undefined
    this.#phase = 'over'
    return { kind: 'decided', slot: this.slot, value: this.#value }
  }

  #isMajority(): boolean {
    return this.#answered.size >= majorityOf(this.#voters.size)
  }
}
