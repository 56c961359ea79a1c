/**
 * Sends HTTP/2 pings on silent connections, to detect a node that hangs or is unreachable within `KEEPALIVE_TIME_MS +
 * KEEPALIVE_TIMEOUT_MS` of its last data. One timer serves all connections of a dialer, so that an idle process wakes
 * up only once for all of them. Connections with other traffic need no pings.
 *
 * A process that was frozen, such as a serverless function between two requests, may have lost its connections without a
 * sign. So when the timer is far too late, all of them are checked at once. The wall clock tells that, because the
 * monotonic one may stand still with the machine.
 */

import { KEEPALIVE_TIME_MS } from './channel-options.ts'

export interface Watched {
  /** Whether data has arrived since the last call. */
  takeHeard(): boolean
  ping(): void
  /** The process has not run for a while. */
  thawed(): void
}

const CHECKS = 4
/** Checks that are further apart than this, in milliseconds, show that the process was frozen. */
const FROZEN_MS = 5_000

export class Keepalive {
  /** The number of checks for which each connection has been silent. */
  readonly #silent = new Map<Watched, number>()
  #timer: NodeJS.Timeout | undefined
  #checkedAtMs = 0

  watch(connection: Watched): void {
    this.#silent.set(connection, 0)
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
    for (const [connection, checks] of this.#silent) {
      const silent = connection.takeHeard() ? 0 : checks + 1
      this.#silent.set(connection, silent)
      if (wasFrozen) connection.thawed()
      // The last data may have arrived right after a check.
      if (silent === CHECKS - 1) connection.ping()
    }
  }
}
