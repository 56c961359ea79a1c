/**
 * Sends pings on silent connections, to detect a node that hangs or is unreachable within `KEEPALIVE_TIME_MS +
 * KEEPALIVE_TIMEOUT_MS` of its last data. One timer serves all connections of a dialer, so that an idle process wakes
 * up only once for all of them. Connections with other traffic need no pings. Those on which nothing is expected get one
 * every 30 s: a node has several to each other node, and most of them are rarely used. Those of a client that rests get
 * one every 6 s, because pings are nearly all that an idle fleet costs a node.
 *
 * A process that was frozen, such as a serverless function between two requests, may have lost its connections without a
 * sign. So when the timer is far too late, all of them are checked at once. The wall clock tells that, because the
 * monotonic one may stand still with the machine.
 */

import { KEEPALIVE_TIME_MS } from './channel-options.ts'

export interface Watched {
  /** Whether data has arrived since the last call. */
  takeActivity(): boolean
  /** Whether silence means that the peer may hang. */
  readonly expectsData: boolean
  /** Whether it is a client's, and has carried nothing but pings for a while. */
  readonly isResting?: boolean
  ping(): void
  /** The process has not run for a while. */
  thawed(): void
}

const CHECKS = 4
/** Checks until a connection on which nothing is expected is pinged. */
const UNUSED_CHECKS = 60
const RESTING_CHECKS = 11
/** Checks that are further apart than this, in milliseconds, show that the process was frozen. */
const FROZEN_MS = 5_000

export class Keepalive {
  /** The number of checks for which each connection has been silent, and in how many of them data was expected. */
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
      // The last data may have arrived right after a check.
      if (silent.expected === CHECKS - 1 || silent.checks === checksMax) connection.ping()
    }
  }
}
