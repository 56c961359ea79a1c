/**
 * Computes the adaptive timeout for attempts to open one stream, in clients and nodes.
 *
 * The timeout starts at 1 s and doubles after each attempt that timed out. Other failures are no sign of slowness and
 * leave the timeout unchanged. After an attempt of 8 s the timeout is reset, because a peer that is silent for so long
 * is more likely cut off than slow, and short attempts notice its return sooner.
 *
 * A stream that has been open before uses the same timeout twice before doubling it. A short outage is more likely than
 * new slowness, and gossip must reconnect before the peer's suspicion timeout expires.
 *
 * After a success, the next attempt to that address gets twice the time that the success took, within the same bounds.
 * All streams of a client or node share these measurements, so other and later streams to the address benefit too.
 */

import { backoffMs } from './backoff.ts'

/**
 * Maps each address that was slow to connect to its connect timeout, in milliseconds. The timeout is derived from the
 * duration of the last successful attempt.
 */
export type SlowAddresses = Map<string, number>

export const CONNECT_LIMIT_FIRST_MS = 1000
/** The maximum timeout. It allows for a DNS resolver that loses its first query and answers after 5 s. */
const LIMIT_MS_MAX = 8000
const ADDRESSES_MAX = 1024

export class ConnectLimit {
  readonly #slow: SlowAddresses
  readonly #firstMs: number
  readonly #passedOn: SlowAddresses | undefined
  /** The minimum timeout of the next attempt. */
  #nextMs: number
  #attempt = { address: '', startMs: 0, limitMs: 0 }
  /**
   * The duration above which a connection attempt counts as unusually slow. The value is derived from this stream's
   * last successful attempt, and is infinite before the first success.
   */
  #usualMs = Number.POSITIVE_INFINITY
  /**
   * What has happened since the last successful connection. `timed-out` means that an attempt has timed out. `replaced`
   * means that `peerReturned` has also requested the restart of an attempt.
   */
  #outage: 'none' | 'timed-out' | 'replaced' = 'none'

  /**
   * @param passedOn is shared by streams that make only one attempt each. After a timeout, the next of them begins with
   * the raised limit. Other streams must not, because a timeout does not show that the address is slow.
   */
  constructor(slow: SlowAddresses, firstMs: number = CONNECT_LIMIT_FIRST_MS, passedOn?: SlowAddresses) {
    this.#slow = slow
    this.#passedOn = passedOn
    this.#firstMs = firstMs
    this.#nextMs = firstMs
  }

  /** Records the start of an attempt, and returns its timeout in whole milliseconds. */
  begin(address: string, nowMs: number): number {
    const learnedMs = Math.max(this.#slow.get(address) ?? 0, this.#passedOn?.get(address) ?? 0)
    const limitMs = Math.ceil(Math.max(this.#nextMs, learnedMs))
    this.#attempt = { address, startMs: nowMs, limitMs }
    return limitMs
  }

  timedOut(): void {
    const { address, limitMs } = this.#attempt
    // Forget the timeout that was learned for this address, because it has proved too short. If the stored timeout is
    // longer than this attempt's timeout, keep it: another stream has connected and updated it meanwhile.
    if ((this.#slow.get(address) ?? 0) <= limitMs) this.#slow.delete(address)
    const hasSufficed = this.#outage === 'none' && Number.isFinite(this.#usualMs)
    if (limitMs >= LIMIT_MS_MAX) this.#nextMs = this.#firstMs
    else this.#nextMs = hasSufficed ? limitMs : doubled(limitMs)
    if (this.#outage === 'none') this.#outage = 'timed-out'
    if (this.#passedOn !== undefined && (this.#passedOn.get(address) ?? 0) <= limitMs)
      this.#remember(this.#passedOn, address, this.#nextMs)
  }

  /** Records that the current attempt has completed its handshake. */
  succeeded(nowMs: number): void {
    const { address, startMs } = this.#attempt
    const limitMs = doubled(nowMs - startMs)
    this.#remember(this.#slow, address, limitMs)
    this.#passedOn?.delete(address)
    this.#nextMs = this.#firstMs
    this.#usualMs = Math.max(this.#firstMs, limitMs)
    this.#outage = 'none'
  }

  /**
   * Returns whether to restart the current connection attempt, now that the peer is known to be back. An unusually slow
   * attempt is restarted, because it may have begun while the peer was down.
   *
   * Only one restart is allowed until the next success. Otherwise repeated calls could keep a slow attempt from ever
   * finishing.
   */
  peerReturned(nowMs: number): boolean {
    if (this.#outage !== 'timed-out' || nowMs - this.#attempt.startMs < this.#usualMs) return false
    this.#outage = 'replaced'
    return true
  }

  #remember(slow: SlowAddresses, address: string, limitMs: number): void {
    slow.delete(address)
    if (limitMs > this.#firstMs) slow.set(address, limitMs)
    // The map is not empty here, so it has a first key, which is the oldest.
    if (slow.size > ADDRESSES_MAX) slow.delete(slow.keys().next().value as string)
  }
}

function doubled(ms: number): number {
  return backoffMs({ firstMs: ms, maxMs: LIMIT_MS_MAX }, 1)
}
