/** Keeps what is sent on a stream until it has a carrier. */

import type { Outlet } from './carrier.ts'

export class EarlyFrames implements Outlet {
  queuedBytes = 0
  #calls: ((outlet: Outlet) => void)[] = []
  /** For senders who wait to reuse their bytes. */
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
