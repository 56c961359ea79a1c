/**
 * Limits the answers to waiting watches that pile up in one client's connection. A single write can end the waits of
 * hundreds of watches, and the budget for connections only holds back requests that have not run yet.
 */

import type { ConnectionShare } from '../../kernel/memory/connection-budget.ts'

const BYTES_MAX = 1024 * 1024

export class UnreadAnswers {
  /** An estimate of the bytes of answers that are still in the connection. */
  bytes = 0
  readonly #share: Pick<ConnectionShare, 'bytes' | 'update'>
  /** What the connection held at the last call of `forgetSent`. */
  #heldBytes = 0

  constructor(share: Pick<ConnectionShare, 'bytes' | 'update'>) {
    this.#share = share
  }

  /** Whether further answers must wait. */
  get isFull(): boolean {
    return this.bytes > BYTES_MAX
  }

  /** A client asks again when it has read an answer. */
  noteRequest(): void {
    this.bytes = 0
  }

  /** Subtracts the fall of the connection's bytes since the last call, because a closed watch never asks again. */
  forgetSent(): void {
    // The share is not updated while its queue drains only in part.
    if (this.isFull) this.#share.update()
    const heldBytes = this.#share.bytes
    const sentBytes = Math.max(0, this.#heldBytes - heldBytes)
    this.#heldBytes = heldBytes
    this.bytes = Math.min(heldBytes, Math.max(0, this.bytes - sentBytes))
  }
}
