/**
 * Tracks when this node last had contact with a majority of the voters, none of which had accepted a later epoch than
 * this node knows. A node without such contact for long is partitioned: the others may decide without it
 * (docs/internals/replication.md, "Consensus").
 *
 * Contact counts from when the round was sent, since a voter may learn of a later epoch at any time after that.
 */

import { majorityOf } from '../topology/topology.ts'
import type { Contacted } from '../wire/control-frames.ts'

interface Round {
  readonly number: number
  readonly sentMs: number
  /** The epoch this node knew when it sent the round. */
  readonly epoch: number
  readonly heard: Set<string>
}

const ROUNDS_OPEN = 8

export class VoterContact {
  #rounds: Round[] = []
  #number = 0
  #contactMs = Number.NEGATIVE_INFINITY
  #answered = 0
  /** The last requested round, and the last of those that has begun. */
  #requested = 0
  #requestedBegun = 0

  /** Monotonic time at which the last round that a majority answered was sent; −∞: there was none. */
  get contactMs(): number {
    return this.#contactMs
  }

  /** Number of the last round that began. */
  get begun(): number {
    return this.#number
  }

  /** Number of the last round that a majority answered; 0: there was none. */
  get answered(): number {
    return this.#answered
  }

  /**
   * Whether a requested round should begin now. Only one is under way at a time, so that slow answers do not pile up.
   */
  get isDue(): boolean {
    return this.#requested > this.#number && this.#requestedBegun <= this.#answered
  }

  /**
   * Requests a round that begins after this call.
   * @returns its number: it is confirmed once `answered` reaches that
   */
  request(): number {
    this.#requested = this.#number + 1
    return this.#requested
  }

  /** @returns the number of a new round. */
  begin(nowMs: number, epoch: number): number {
    this.#rounds.push({ number: ++this.#number, sentMs: nowMs, epoch, heard: new Set() })
    if (this.#rounds.length > ROUNDS_OPEN) this.#rounds.shift()
    if (this.#requested === this.#number) this.#requestedBegun = this.#number
    return this.#number
  }

  /** @param voters those of the epoch this node knows */
  heard(answer: Contacted, epoch: number, voters: readonly string[]): void {
    const at = this.#rounds.findIndex((round) => round.number === answer.round)
    const round = this.#rounds[at]
    if (round === undefined) return
    // A voter that has accepted a later epoch may know that it is decided.
    if (answer.accepted > round.epoch || round.epoch !== epoch || !voters.includes(answer.voter)) return
    round.heard.add(answer.voter)
    if (round.heard.size < majorityOf(voters.length)) return
    this.#contactMs = Math.max(this.#contactMs, round.sentMs)
    this.#answered = round.number
    this.#rounds = this.#rounds.slice(at + 1)
  }
}
