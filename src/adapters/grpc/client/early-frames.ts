/** Buffers the messages that are sent on a stream before its connection is ready. */

import type { Outlet } from '../carrier.ts'

export class EarlyFrames implements Outlet {
  queuedBytes = 0
  #calls: ((outlet: Outlet) => void)[] = []
  /**
   * The `sent` callbacks of the buffered messages. `abort` calls them, because the senders are waiting to reuse their
   * buffers.
   */
  #drops: (() => void)[] = []

  send(message: Uint8Array): void {
    const copy = new Uint8Array(message)
    this.queuedBytes += copy.length
    this.#calls.push((outlet) => outlet.send(copy))
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent: () => void): void {
    const copy = new Uint8Array(head)
    this.queuedBytes += parts.reduce((sum, part) => sum + part.length, copy.length)
    this.#calls.push((outlet) => outlet.sendParts(copy, parts, sent))
    this.#drops.push(sent)
  }

  end(): void {
    this.#calls.push((outlet) => outlet.end())
  }

  abort(): void {
    const drops = this.#drops
    this.#clear()
    for (const dropped of drops) dropped()
  }

  moveTo(outlet: Outlet): void {
    const calls = this.#calls
    this.#clear()
    for (const call of calls) call(outlet)
  }

  #clear(): void {
    this.queuedBytes = 0
    this.#calls = []
    this.#drops = []
  }
}
