/**
 * The time limit of the attempts to open one stream, in clients and nodes.
 *
 * It begins at 1 s and doubles after each attempt that timed out. Other failures say nothing about slowness and leave it
 * as it is. After an attempt of 8 s it begins anew, because a peer that is silent for so long is more likely cut off than
 * slow, and short attempts notice its return sooner.
 *
 * A stream that has been open tries its limit twice before it doubles. A short outage is likelier than new slowness, and
 * gossip has to be back before a suspicion expires.
 *
 * After a success, the next attempt at that address has twice the time that the success took, within the same bounds.
 * All streams of a client or a node share this knowledge, so it serves other lanes and links that are created later.
 */

import { backoffMs } from './backoff.ts'

/** By address: the limit that its last success suggests, in milliseconds. Only slow addresses have an entry. */
export type SlowAddresses = Map<string, number>

export const CONNECT_LIMIT_FIRST_MS = 1000
/** A resolver whose first query is lost answers after 5 s. */
const LIMIT_MS_MAX = 8000
const ADDRESSES_MAX = 1024

export class ConnectLimit {
  readonly #slow: SlowAddresses
  readonly #firstMs: number
  /** The least that the next attempt has. */
  #nextMs: number
  #attempt = { address: '', startMs: 0, limitMs: 0 }
  /** The limit that the last success of this stream suggests. Without a success, no duration is unusual. */
  #usualMs = Number.POSITIVE_INFINITY
  /** What has happened since the last success. */
  #outage: 'none' | 'timed-out' | 'replaced' = 'none'

  constructor(slow: SlowAddresses, firstMs: number = CONNECT_LIMIT_FIRST_MS) {
    this.#slow = slow
    this.#firstMs = firstMs
    this.#nextMs = firstMs
  }

  /** An attempt begins. @returns its limit, in whole milliseconds */
  begin(address: string, nowMs: number): number {
    const limitMs = Math.ceil(Math.max(this.#nextMs, this.#slow.get(address) ?? 0))
    this.#attempt = { address, startMs: nowMs, limitMs }
    return limitMs
  }

  timedOut(): void {
    const { address, limitMs } = this.#attempt
    // A higher entry comes from another stream that has succeeded meanwhile.
    if ((this.#slow.get(address) ?? 0) <= limitMs) this.#slow.delete(address)
    const hasSufficed = this.#outage === 'none' && Number.isFinite(this.#usualMs)
    if (limitMs >= LIMIT_MS_MAX) this.#nextMs = this.#firstMs
    else this.#nextMs = hasSufficed ? limitMs : doubled(limitMs)
    if (this.#outage === 'none') this.#outage = 'timed-out'
  }

  /** The handshake of the attempt is complete. */
  succeeded(nowMs: number): void {
    const { address, startMs } = this.#attempt
    const slow = this.#slow
    const limitMs = doubled(nowMs - startMs)
    slow.delete(address)
    if (limitMs > this.#firstMs) slow.set(address, limitMs)
    // The map is not empty here, so it has a first key, which is the oldest.
    if (slow.size > ADDRESSES_MAX) slow.delete(slow.keys().next().value as string)
    this.#nextMs = this.#firstMs
    this.#usualMs = Math.max(this.#firstMs, limitMs)
    this.#outage = 'none'
  }

  /**
   * There is news that the peer is back while an attempt is under way.
   * @returns whether to replace the attempt, because it takes unusually long and may have begun while the peer was away.
   * That happens once until the next success, so that repeated news cannot keep a slow attempt from finishing.
   */
  peerReturned(nowMs: number): boolean {
    if (this.#outage !== 'timed-out' || nowMs - this.#attempt.startMs < this.#usualMs) return false
    this.#outage = 'replaced'
    return true
  }
}

function doubled(ms: number): number {
  return backoffMs({ firstMs: ms, maxMs: LIMIT_MS_MAX }, 1)
}
