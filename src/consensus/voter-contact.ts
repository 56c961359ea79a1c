/**
 * Tracks when this node last had contact with a majority of the voters. A node that lacks such contact for a long time
 * is cut off, and the other nodes may decide without it (docs/internals/replication/consensus.md).
 *
 * The node polls the voters in rounds, and each voter answers with the highest epoch that it has accepted. Contact is
 * dated to the time when the round was sent, because a voter may learn of a later epoch at any time after that.
 *
 * An answer counts only if this node knows the epoch in the answer. Other answers are kept until the node has learned
 * their epoch. Discarding them would cut off a healthy node during a long rebalance, in which the next epoch is always
 * being decided.
 */

import { majorityOf } from '../topology/topology.ts'
import type { Contacted } from '../wire/control-frames.ts'

interface Round {
  readonly number: number
  readonly sentMs: number
  /** Maps each voter that has answered to the highest epoch that the voter had accepted. */
  readonly accepted: Map<string, number>
}

const ROUNDS_OPEN = 8

export class VoterContact {
  #rounds: Round[] = []
  #number = 0
  #contactMs = Number.NEGATIVE_INFINITY
  #answered = 0
  /** The number of the last requested round. `#requestedBegun` is the last requested round that has begun. */
  #requested = 0
  #requestedBegun = 0

  /** The monotonic send time of the last round that a majority answered, or −∞ if there was no such round. */
  get contactMs(): number {
    return this.#contactMs
  }

  /** Number of the last round that began. */
  get begun(): number {
    return this.#number
  }

  /** The number of the last round that a majority answered, or 0 if there was no such round. */
  get answered(): number {
    return this.#answered
  }

  /**
   * Whether a requested round should begin now. Only one requested round runs at a time, so that slow answers do not
   * pile up.
   */
  get isDue(): boolean {
    return this.#requested > this.#number && this.#requestedBegun <= this.#answered
  }

  /**
   * Requests a round that begins after this call.
   * @returns the number of the round. Contact is confirmed once `answered` reaches this number.
   */
  request(): number {
    this.#requested = this.#number + 1
    return this.#requested
  }

  /** Begins a new round and returns its number. */
  begin(nowMs: number): number {
    this.#rounds.push({ number: ++this.#number, sentMs: nowMs, accepted: new Map() })
    if (this.#rounds.length > ROUNDS_OPEN) this.#rounds.shift()
    if (this.#requested === this.#number) this.#requestedBegun = this.#number
    return this.#number
  }

  heard({ round, voter, accepted }: Contacted): void {
    this.#rounds.find(({ number }) => number === round)?.accepted.set(voter, accepted)
  }

  /**
   * Updates the time of the last contact from the latest round that a majority of `voters` has answered. A voter counts
   * only if it had accepted nothing beyond `epoch`, the epoch that this node knows now.
   */
  review(epoch: number, voters: readonly string[]): void {
    // A voter that has accepted a later epoch does not count, because that epoch may already be decided.
    const isProof = ({ accepted }: Round): boolean =>
      voters.filter((voter) => (accepted.get(voter) ?? Number.POSITIVE_INFINITY) <= epoch).length >=
      majorityOf(voters.length)
    const at = this.#rounds.findLastIndex(isProof)
    const round = this.#rounds[at]
    if (round === undefined) return
    this.#contactMs = Math.max(this.#contactMs, round.sentMs)
    this.#answered = round.number
    this.#rounds = this.#rounds.slice(at + 1)
  }
}
