/**
 * Limits the answers to waiting watches that pile up in one client's connection. A single write can end the waits of
 * hundreds of watches, and the budget for connections only holds back requests that have not run yet.
 */

import { ALLOWANCE_BYTES, type ConnectionShare } from '../../kernel/memory/connection-budget.ts'

const BYTES_MAX = 1024 * 1024

export class UnreadAnswers {
  /** The size of the answers since the client was last seen to read. */
  bytes = 0
  readonly #share: Pick<ConnectionShare, 'bytes'>

  constructor(share: Pick<ConnectionShare, 'bytes'>) {
    this.#share = share
  }

  /** Whether further answers must wait. */
  get isFull(): boolean {
    return this.bytes > BYTES_MAX
  }

  /** A client asks again when it has read an answer. That is the only sign while other results keep its connection busy. */
  noteRequest(): void {
    this.bytes = 0
  }

  /** Forgets the answers if the connection has taken them. No request follows the answer to a closed watch. */
  forgetSent(): void {
    if (this.#share.bytes <= ALLOWANCE_BYTES) this.bytes = 0
  }
}
