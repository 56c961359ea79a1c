/**
 * Limits the answers to waiting watches that pile up in one client's connection. A single write can end the waits of
 * hundreds of watches, and the budget for connections only holds back requests that have not run yet.
 */

import { ALLOWANCE_BYTES, type ConnectionShare } from '../../kernel/memory/connection-budget.ts'

const BYTES_MAX = 1024 * 1024

export class UnreadAnswers {
  /** The size of the answers since the client was last seen to read. */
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

  /** Subtracts what has left the connection. This is needed because a closed watch never asks again. */
  forgetSent(): void {
    if (this.isFull) this.#share.update()
    const heldBytes = this.#share.bytes
    const sentBytes = Math.max(0, this.#heldBytes - heldBytes)
    this.#heldBytes = heldBytes
    this.bytes = heldBytes <= ALLOWANCE_BYTES ? 0 : Math.max(0, this.bytes - sentBytes)
  }
}
