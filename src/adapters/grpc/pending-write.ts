/**
 * Delays the release of buffers that a destroyed stream of node:http2 has written without a copy.
 *
 * In Node.js 26, such a stream calls all its write callbacks at once, although a full socket still reads from the
 * buffers. If their memory were reused, the peer would receive other bytes inside well-formed frames.
 */

import type { Http2Stream } from 'node:http2'
import { Socket } from 'node:net'

const CHECK_MS = 100
/** This is longer than the keepalive gives a silent connection, so only a socket without a session should reach it. */
const STALL_MS_MAX = 30_000

/** The native side of a socket. A session writes past the socket's own queue. */
interface Handle {
  readonly bytesWritten?: number
  readonly writeQueueSize?: number
}

export class PendingWrite {
  readonly #socket: Socket | undefined
  readonly #tasks: (() => void)[] = []

  /** @param stream must not be destroyed yet */
  constructor(stream: Http2Stream) {
    // `session.socket` is a proxy that ends with the session. TLS encrypts into buffers of its own.
    const socket = stream.session?.socket?.valueOf()
    this.#socket = socket instanceof Socket && !('encrypted' in socket) ? socket : undefined
  }

  /** Runs the task once the kernel has taken all that the socket holds now, or the socket is closed. */
  afterwards(task: () => void): void {
    if (this.#tasks.push(task) === 1) this.#check(this.#handle.bytesWritten ?? 0, 0, 0)
  }

  /** A destroyed socket can write until it has closed its handle, which a node delays (server/departures.ts). */
  get #handle(): Handle {
    return (this.#socket && Reflect.get(this.#socket, '_handle')) ?? {}
  }

  #check(endBytes: number, formerSentBytes: number, formerStalledMs: number): void {
    const { bytesWritten = 0, writeQueueSize = 0 } = this.#handle
    const sentBytes = bytesWritten - writeQueueSize
    if (writeQueueSize === 0 || sentBytes >= endBytes) {
      for (const task of this.#tasks.splice(0)) task()
      return
    }
    const stalledMs = sentBytes > formerSentBytes ? 0 : formerStalledMs + CHECK_MS
    if (stalledMs >= STALL_MS_MAX) this.#socket?.destroy()
    setTimeout(() => this.#check(endBytes, sentBytes, stalledMs), CHECK_MS).unref()
  }
}
