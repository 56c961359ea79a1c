/**
 * Cleans up after clients that die, even when many die at once.
 *
 * The operating system reports all closed sockets in one event-loop turn. Releasing thousands of sockets at once would
 * stall the node until the other nodes replace it, so the sockets are released over several turns.
 *
 * A client whose machine or network is gone does not close its connection, and occupies a slot until a ping fails. When
 * a node is short of slots, each new connection triggers early pings on a few existing connections, so that dead
 * connections are removed faster than the slots run out.
 */

import type { Socket } from 'node:net'
import { TaskQueue } from '../../../kernel/timing/task-queue.ts'
import { systemScheduler } from '../../system/scheduler.ts'

/**
 * A client's connection: either a node:http2 session, or a connection of ringcache's own HTTP/2 implementation
 * (direct/).
 */
export interface Connection {
  readonly destroyed: boolean
  ping(answered: () => void): unknown
  destroy(): void
  once(event: 'close', listener: () => void): unknown
}

/**
 * The maximum number of connections that are released per event-loop turn. Releasing a connection takes up to 0.5 ms.
 */
export const RELEASES_PER_TURN = 64
const PROBES_PER_NEWCOMER = 4
/** A connection that was opened or successfully probed within this time is assumed to be alive. */
const PROBE_AFTER_MS = 1000

export class Departures {
  readonly #pingTimeoutMs: number
  readonly #releases = new TaskQueue(systemScheduler, RELEASES_PER_TURN)
  /**
   * The time at which each connection was last known to be alive, earliest first. A connection is removed from the map
   * while it is being probed.
   */
  readonly #aliveMs = new Map<Connection, number>()

  constructor(pingTimeoutMs: number) {
    this.#pingTimeoutMs = pingTimeoutMs
  }

  /**
   * Makes the socket's `destroy` wait in a queue, so that only a limited number of sockets are closed per event-loop
   * turn. The `close` event, and all cleanup that it triggers, is delayed accordingly.
   */
  pace(socket: Socket): void {
    const destroy = socket._destroy
    socket._destroy = (error, done) => {
      // Discard further reads, because Node.js throws if a destroyed socket still reads. The original `_destroy` does
      // the same.
      const handle: { onread?: () => void } | null = Reflect.get(socket, '_handle')
      if (handle) handle.onread = () => {}
      this.#releases.enqueue(() => destroy.call(socket, error, done))
    }
    // When the peer ends its side of the socket, end this side through the queue too. Without `allowHalfOpen`, Node.js
    // would call `end` at once and bypass the queue.
    socket.allowHalfOpen = true
    socket.once('end', () => this.#releases.enqueue(() => socket.destroyed || socket.end()))
  }

  /** Registers a client's connection, so that `probe` may ping it. */
  watch(connection: Connection): void {
    this.#aliveMs.set(connection, performance.now())
    connection.once('close', () => this.#aliveMs.delete(connection))
  }

  /** Pings the connections that have gone unchecked the longest, and destroys any connection that does not answer. */
  probe(): void {
    const beforeMs = performance.now() - PROBE_AFTER_MS
    let left = PROBES_PER_NEWCOMER
    for (const [connection, aliveMs] of this.#aliveMs) {
      if (left-- === 0 || aliveMs > beforeMs) return
      this.#aliveMs.delete(connection)
      if (connection.destroyed) continue
      this.#ping(connection, () => connection.destroyed || this.#aliveMs.set(connection, performance.now()))
    }
  }

  /**
   * Pings the connection whenever it has been silent for the length of the ping timeout, and destroys the connection if
   * no answer arrives. grpc-js has a similar keepalive for its own connections.
   * @param takeActivity returns whether any data has arrived since the function was last called
   */
  keepAlive(connection: Connection, takeActivity: () => boolean): void {
    const check = (): unknown => takeActivity() || connection.destroyed || this.#ping(connection)
    const timer = setInterval(check, this.#pingTimeoutMs).unref()
    connection.once('close', () => clearInterval(timer))
  }

  #ping(connection: Connection, answered?: () => void): void {
    let isAnswered = false
    // Defer the timeout with `setImmediate`, so that pending input is read first. After a stall of the event loop,
    // timers run before input is read.
    const giveUp = (): unknown => setImmediate(() => isAnswered || connection.destroy())
    const deadline = setTimeout(giveUp, this.#pingTimeoutMs).unref()
    connection.ping(() => {
      isAnswered = true
      clearTimeout(deadline)
      answered?.()
    })
  }
}
