/**
 * Sends pings on silent connections. A hanging or unreachable node is detected within `KEEPALIVE_TIME_MS +
 * KEEPALIVE_TIMEOUT_MS` of its last data. One timer serves all connections of a dialer, so that an idle process wakes
 * up only once per check.
 *
 * Connections with other traffic need no pings. A connection on which no data is expected is pinged every 30 s, because
 * a node has several connections to each other node, and most are rarely used. An idle client's connections are pinged
 * only every 6 s, because pings are nearly all the load that idle clients put on a node.
 *
 * A process that was frozen, such as a serverless function between two requests, may have silently lost its
 * connections. When the timer fires far too late, all connections are therefore checked at once. The delay is measured
 * with the wall clock, because the monotonic clock may stop while the machine is suspended.
 */

import { KEEPALIVE_TIME_MS } from './channel-options.ts'

export interface Watched {
  /** Returns whether any data has arrived since this method was last called. */
  takeActivity(): boolean
  /** Whether data is expected from the peer, so that silence may mean that the peer hangs. */
  readonly expectsData: boolean
  /** Whether the connection belongs to a client and has carried nothing but pings for a while. */
  readonly isResting?: boolean
  ping(): void
  /** Called when the process resumes after having been frozen for a while. */
  thawed(): void
}

const CHECKS = 4
/** A connection on which no data is expected is pinged after this many consecutive checks without activity. */
const UNUSED_CHECKS = 60
const RESTING_CHECKS = 11
/**
 * If more than this many milliseconds pass between two keepalive checks, the process is assumed to have been frozen.
 */
const FROZEN_MS = 5_000

export class Keepalive {
  /**
   * Tracks how long each connection has been silent. `checks` counts the consecutive keepalive checks without activity,
   * and `expected` counts those at which data was expected.
   */
  readonly #silent = new Map<Watched, { checks: number; expected: number }>()
  #timer: NodeJS.Timeout | undefined
  #checkedAtMs = 0

  watch(connection: Watched): void {
    this.#silent.set(connection, { checks: 0, expected: 0 })
    if (this.#timer !== undefined) return
    this.#checkedAtMs = Date.now()
    this.#timer = setInterval(() => this.#check(), KEEPALIVE_TIME_MS / CHECKS)
  }

  unwatch(connection: Watched): void {
    this.#silent.delete(connection)
    if (this.#silent.size > 0) return
    clearInterval(this.#timer)
    this.#timer = undefined
  }

  #check(): void {
    const nowMs = Date.now()
    const wasFrozen = nowMs - this.#checkedAtMs > FROZEN_MS
    this.#checkedAtMs = nowMs
    for (const [connection, silent] of this.#silent) {
      const hasActivity = connection.takeActivity()
      silent.checks = hasActivity ? 0 : silent.checks + 1
      silent.expected = hasActivity || !connection.expectsData ? 0 : silent.expected + 1
      if (wasFrozen) connection.thawed()
      const checksMax = connection.isResting === true ? RESTING_CHECKS : UNUSED_CHECKS
      // Ping after CHECKS - 1 silent checks instead of CHECKS. Activity is noticed only at the next check, so the
      // silence may have lasted almost one interval longer than counted.
      if (silent.expected === CHECKS - 1 || silent.checks === checksMax) connection.ping()
    }
  }
}
