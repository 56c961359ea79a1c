/**
 * Tracks when this node last had contact with a majority of the voters. A node that lacks such contact for a long time
 * is cut off, and the other nodes may decide without it (docs/internals/replication/consensus.md).
 *
 * The node polls the voters in rounds, and each voter answers with the highest epoch that it has accepted. The time of
 * contact is the time at which the poll was sent, because the answers may be outdated when they arrive.
 *
 * An answer with an epoch that this node does not know yet is kept, and counts once the node has learned that epoch.
 * During a long rebalance, the next epoch is always being decided, so discarding such answers would cut off a healthy
 * node.
 */

import { majorityOf } from '../topology/topology.ts'
import type { Contacted } from '../wire/peers/control-frames.ts'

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
  /**
   * The number of the latest polling round that a caller has asked for with `request`. `#requestedBegun` is the latest
   * such round that has started.
   */
  #requested = 0
  #requestedBegun = 0

  /**
   * The monotonic time at which this node sent the latest poll that a majority of the voters answered, or −∞ if there
   * was no such poll.
   */
  get contactMs(): number {
    return this.#contactMs
  }

  /** The number of the most recently started round of polling the voters. */
  get begun(): number {
    return this.#number
  }

  /** The number of the latest polling round that a majority of the voters answered, or 0 if there was no such round. */
  get answered(): number {
    return this.#answered
  }

  /**
   * Whether the voters should be polled now because of a call of `request`. Only one such poll runs at a time, so that
   * polls do not pile up when answers are slow.
   */
  get isDue(): boolean {
    return this.#requested > this.#number && this.#requestedBegun <= this.#answered
  }

  /**
   * Requests a new round of polling the voters, which begins after this call.
   * @returns the number of the round. Contact with a majority is confirmed once `answered` reaches this number.
   */
  request(): number {
    this.#requested = this.#number + 1
    return this.#requested
  }

  /** Begins a new round of polling the voters, and returns the round's number. */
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
   * Finds the latest poll that a majority of `voters` has answered, and records its time as the last contact. An answer
   * does not count if the voter had accepted a later epoch than `epoch`, this node's current epoch.
   */
  review(epoch: number, voters: readonly string[]): void {
    // Do not count a voter that has accepted a later epoch. That epoch may already be decided, so the answer does not
    // prove that this node is up to date.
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
