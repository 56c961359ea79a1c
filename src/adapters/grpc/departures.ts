/**
 * Handles clients that die, however many do so together.
 *
 * The system reports all closed sockets in one turn of the event loop, and thousands of them would stall the node until
 * the others replace it. So they are released over several turns.
 *
 * A client whose machine or network is gone closes nothing, and keeps its place until a ping finds out. In a crowded node
 * each newcomer has some others pinged ahead of time, so that the dead leave faster than the places run out.
 */

import type { Socket } from 'node:net'
import { TaskQueue } from '../../kernel/task-queue.ts'
import { systemScheduler } from '../system/scheduler.ts'

/** A session of node:http2, or its counterpart on the direct path. */
export interface Connection {
  readonly destroyed: boolean
  ping(answered: () => void): unknown
  destroy(): void
  once(event: 'close', listener: () => void): unknown
}

/** Releasing a connection takes up to 0.5 ms. */
export const RELEASES_PER_TURN = 64
const PROBES_PER_NEWCOMER = 4
/** A connection that is younger, or was probed since, is taken to be alive. */
const PROBE_AFTER_MS = 1000

export class Departures {
  readonly #pingTimeoutMs: number
  readonly #releases = new TaskQueue(systemScheduler, RELEASES_PER_TURN)
  /** When each was last known to be alive, the earliest first. Those that are being probed are missing. */
  readonly #aliveMs = new Map<Connection, number>()

  constructor(pingTimeoutMs: number) {
    this.#pingTimeoutMs = pingTimeoutMs
  }

  /**
   * Makes the socket wait in the queue when it is destroyed. Its `close` event, and all that follows, comes after that.
   */
  pace(socket: Socket): void {
    const destroy = socket._destroy
    socket._destroy = (error, done) => {
      // Node.js throws if a destroyed socket still reads. Its own `_destroy` prevents that in the same way.
      const handle: { onread?: () => void } | null = Reflect.get(socket, '_handle')
      if (handle) handle.onread = () => {}
      this.#releases.await(() => destroy.call(socket, error, done))
    }
    // Otherwise Node.js would end this direction first, with a system call in the turn in which the other one ends.
    socket.allowHalfOpen = true
    socket.once('end', () => this.#releases.await(() => socket.destroyed || socket.end()))
  }

  /** Includes a client's connection in the probes. */
  watch(connection: Connection): void {
    this.#aliveMs.set(connection, performance.now())
    connection.once('close', () => this.#aliveMs.delete(connection))
  }

  /** Pings the connections that were not checked for the longest time, and ends those that do not answer. */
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
   * Pings the connection whenever nothing has arrived for the time limit of a ping, and ends it if it does not answer. grpc-js
   * does the like for its own connections.
   * @param takeActivity whether anything has arrived since its last call
   */
  keepAlive(connection: Connection, takeActivity: () => boolean): void {
    const check = (): unknown => takeActivity() || connection.destroyed || this.#ping(connection)
    const timer = setInterval(check, this.#pingTimeoutMs).unref()
    connection.once('close', () => clearInterval(timer))
  }

  #ping(connection: Connection, answered?: () => void): void {
    let isAnswered = false
    // After a stall of the event loop, timers run before pending input is read. Read it first.
    const giveUp = (): unknown => setImmediate(() => isAnswered || connection.destroy())
    const deadline = setTimeout(giveUp, this.#pingTimeoutMs).unref()
    connection.ping(() => {
      isAnswered = true
      clearTimeout(deadline)
      answered?.()
    })
  }
}
