/**
 * The proposer of one slot (the next epoch). It sends prepare to a majority of the voters, adopts the accepted value of
 * the highest ballot among their promises, and has that value accepted by a majority.
 *
 * An adopted value of another proposer may be decided instead of its own: the caller checks which value was decided.
 * Rounds only rise, and the name contains the process's incarnation. So a ballot is never used twice, not even after a
 * restart.
 *
 * This is a state machine without clock or network. The caller sends its messages to every voter, calls `retry` when an
 * attempt takes too long (with jitter, since two proposers that prepare in turn can block each other), and drops it
 * once the slot is known to be decided.
 */

import { majorityOf } from '../topology/topology.ts'
import type { AcceptedValue, Ballot, Vote } from '../wire/control-frames.ts'
import { compareBallots } from './ballot.ts'

/** What the caller must do. */
export type ProposerStep =
  | { readonly kind: 'prepare'; readonly slot: number; readonly ballot: Ballot }
  | {
      readonly kind: 'accept'
      readonly slot: number
      readonly ballot: Ballot
      readonly value: Uint8Array
    }
  | { readonly kind: 'decided'; readonly slot: number; readonly value: Uint8Array }
  /** There was no value to complete, and no own value to propose. */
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
  /** A voter has promised a higher ballot to another proposer. */
  #contested = false
  #answered = new Set<string>()
  /** The accepted value of the highest ballot among the promises. */
  #found: AcceptedValue | undefined
  #value: Uint8Array | undefined

  /**
   * @param name unique to this process
   * @param voters those of epoch slot − 1
   * @param value the value to propose; undefined: only completes values of other proposers
   * @param round above any this process has used for the slot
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

  /** The message to send now: at the beginning, and again to a voter that may have missed it. */
  current(): ProposerStep | undefined {
    const { slot } = this
    const ballot = this.#ballot
    if (this.#phase === 'preparing') return { kind: 'prepare', slot, ballot }
    if (this.#phase === 'accepting' && this.#value !== undefined)
      return { kind: 'accept', slot, ballot, value: this.#value }
    return undefined
  }

  /** The attempt took too long. Repeats the message if it was lost, and begins a higher ballot if it was refused. */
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
        // The voter is behind or ahead: the caller handles learning.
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
