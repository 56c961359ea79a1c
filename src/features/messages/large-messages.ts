/**
 * Holds each large message once for all its subscribers, in the engine's memory. When the budget is used up, the oldest
 * message is dropped. Only slow subscribers still wait for that one, so they cannot take the room of the others.
 */

import type { LargeValue } from '../../engine/engine.ts'

export interface LargeMessage {
  /** The encoded message up to its value. */
  readonly start: Uint8Array
  /** Undefined once the message is dropped. */
  value: LargeValue | undefined
  retain(): void
  release(): void
}

export class LargeMessages {
  readonly #held = new Set<LargeMessage>()
  #freeBytes: number

  constructor(bytesMax: number) {
    this.#freeBytes = bytesMax
  }

  /** The caller's reference to the value becomes a reference to the message. */
  add(start: Uint8Array, value: LargeValue): LargeMessage {
    let references = 1
    const message: LargeMessage = {
      start,
      value,
      retain: () => void references++,
      release: () => {
        if (--references === 0) this.#drop(message)
      },
    }
    this.#freeBytes -= value.totalBytes
    for (const oldest of this.#held) {
      if (this.#freeBytes >= 0) break
      this.#drop(oldest)
    }
    this.#held.add(message)
    return message
  }

  #drop(message: LargeMessage): void {
    this.#held.delete(message)
    this.#freeBytes += message.value?.totalBytes ?? 0
    message.value?.release()
    message.value = undefined
  }
}
