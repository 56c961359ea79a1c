/**
 * Queues the messages of a subscription while one of them waits for an encryption key, so that they stay in order. The
 * queue has the same limits as the subscription's inbox.
 */

import { BUFFERED_BYTES_MAX, BUFFERED_MAX, type Inbox } from './subscription.ts'

export class DelayedMessageQueue {
  readonly #inbox: Inbox<unknown>
  /** The tail of the queue, which settles when all queued tasks have run. Undefined while the queue is empty. */
  #tail: Promise<void> | undefined
  #count = 0
  #bytes = 0
  /** Set while the last queued task reports dropped messages. Further drops add to its count and take no memory. */
  #pendingDrops: { count: number } | undefined

  constructor(inbox: Inbox<unknown>) {
    this.#inbox = inbox
  }

  get isEmpty(): boolean {
    return this.#tail === undefined
  }

  /** Delivers a message after the earlier ones, or drops it if too many wait. @param deliver must not reject */
  add(bytes: number, deliver: () => void | Promise<void>): void {
    if (this.#count >= BUFFERED_MAX || this.#bytes + bytes > BUFFERED_BYTES_MAX) {
      this.drop(1)
      return
    }
    this.#count++
    this.#bytes += bytes
    this.#append(async () => {
      await deliver()
      this.#count--
      this.#bytes -= bytes
    })
  }

  drop(count: number): void {
    if (this.isEmpty) this.#inbox.drop(count)
    else if (this.#pendingDrops !== undefined) this.#pendingDrops.count += count
    else {
      const drops = { count }
      this.#append(() => {
        if (this.#pendingDrops === drops) this.#pendingDrops = undefined
        this.#inbox.drop(drops.count)
      })
      this.#pendingDrops = drops
    }
  }

  recordGap(): void {
    if (this.isEmpty) this.#inbox.recordGap()
    else this.#append(() => this.#inbox.recordGap())
  }

  #append(task: () => void | Promise<void>): void {
    const tail: Promise<void> = Promise.resolve(this.#tail)
      .then(task)
      .finally(() => {
        if (this.#tail === tail) this.#tail = undefined
      })
    this.#tail = tail
    this.#pendingDrops = undefined
  }
}
