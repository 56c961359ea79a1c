/**
 * Holds each message once for all its subscribers, and counts it towards the budget for connections. The value of a
 * large message stays in the engine's memory. When those values take too much, the oldest is dropped. Only slow
 * subscribers still wait for that one, so they cannot take the room of the others.
 */

import type { LargeValue } from '../../engine/engine.ts'
import type { ConnectionBudget } from '../../kernel/memory/connection-budget.ts'
import { MESSAGE_BYTES_MAX } from '../../wire/messages.ts'

/** However short memory is, a subscriber can get this many of the largest messages in a burst. */
const LARGE_BYTES_MIN = 4 * MESSAGE_BYTES_MAX

/** The memory that a waiting message takes for each subscriber, besides its own bytes. */
export const ENTRY_OVERHEAD_BYTES = 64

export class SharedMessage {
  /** The encoded message. That of a large message ends before its value. */
  bytes: Uint8Array
  readonly isLarge: boolean
  /** The value of a large message, until it is dropped. */
  value: LargeValue | undefined
  readonly #all: SharedMessages
  #references = 1

  constructor(all: SharedMessages, bytes: Uint8Array, value: LargeValue | undefined) {
    this.#all = all
    this.bytes = bytes
    this.isLarge = value !== undefined
    this.value = value
    all.budget.messageBytes += bytes.length + ENTRY_OVERHEAD_BYTES
  }

  /** @param waitsLong whether to copy the message out of a buffer that it shares, so that the buffer can be freed */
  retain(waitsLong: boolean): void {
    this.#references++
    this.#all.budget.messageBytes += ENTRY_OVERHEAD_BYTES
    if (waitsLong && this.bytes.length < this.bytes.buffer.byteLength) this.bytes = this.bytes.slice()
  }

  release(): void {
    this.#all.budget.messageBytes -= ENTRY_OVERHEAD_BYTES
    if (--this.#references > 0) return
    this.#all.budget.messageBytes -= this.bytes.length
    if (this.isLarge) this.#all.drop(this)
  }
}

export class SharedMessages {
  readonly budget: ConnectionBudget
  readonly #large = new Set<SharedMessage>()
  #largeBytes = 0

  constructor(budget: ConnectionBudget) {
    this.budget = budget
  }

  /** The caller gets the first reference to the message, and gives up its reference to the value. */
  add(bytes: Uint8Array, value?: LargeValue): SharedMessage {
    const message = new SharedMessage(this, bytes, value)
    if (value === undefined) return message
    this.#largeBytes += value.totalBytes
    for (const oldest of this.#large) {
      if (this.#largeBytes <= Math.max(LARGE_BYTES_MIN, this.budget.messageBytesMax)) break
      this.drop(oldest)
    }
    this.#large.add(message)
    return message
  }

  drop(message: SharedMessage): void {
    this.#large.delete(message)
    this.#largeBytes -= message.value?.totalBytes ?? 0
    message.value?.release()
    message.value = undefined
  }
}
