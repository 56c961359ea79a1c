/**
 * Decides whether a subscription has missed messages of one partition when that changes its primary (R171).
 *
 * Invariant: every message up to the partition epoch `#completeEpoch` has arrived, or a gap was reported for it.
 */

import type { Link } from '../calls/pending.ts'

export class Continuity {
  #completeEpoch: number
  /** The primary whose messages are arriving without a break. */
  source: { readonly link: Link; readonly term: number } | undefined
  /** Whether the subscription is registered at a primary that has not opened yet. */
  isUndecided = false
  #openedTerm = -1

  /** @param term the term of the first primary, before which no message was owed */
  constructor(term: number) {
    this.#completeEpoch = term - 1
  }

  /**
   * The subscription was newly registered at a primary.
   * @param isHeld whether that primary had passed no message on
   * @returns whether there may be a gap
   */
  registered(link: Link, term: number, isHeld: boolean): boolean {
    // A signal can overtake the answer to SUBSCRIBE.
    this.isUndecided = isHeld && this.#openedTerm < term
    if (!this.isUndecided) this.source = { link, term }
    return !this.isUndecided
  }

  /**
   * @param isRegistered whether the subscription is known to be registered for this term
   * @returns whether there may be a gap
   */
  opened(link: Link, term: number, earlierEpoch: number, isRegistered: boolean): boolean {
    this.#openedTerm = Math.max(this.#openedTerm, term)
    if (!isRegistered || !this.isUndecided) return false
    this.isUndecided = false
    this.source = { link, term }
    return earlierEpoch > this.#completeEpoch
  }

  ended(link: Link, term: number, lastEpoch: number): void {
    if (this.source?.link !== link || this.source.term !== term) return
    this.#completeEpoch = lastEpoch
    this.source = undefined
  }

  streamLost(link: Link): void {
    if (this.source?.link === link) this.source = undefined
  }
}
