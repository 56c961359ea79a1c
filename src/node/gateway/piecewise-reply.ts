/**
 * Sends a reply of a gRPC stream that has no room in the budget for connections, so that it does not wait for paused
 * streams. A stored value is in memory anyway, and is written as it is. A decompressed value is kept only during a lease
 * (kernel/memory/reply-leases.ts), and is written in small copies. So a caller that pauses holds only one such piece.
 */

import { freeResult } from '../../client/codecs/compression.ts'
import { ALLOWANCE_BYTES, type ConnectionShare } from '../../kernel/memory/connection-budget.ts'
import type { Borrower } from '../../kernel/memory/reply-leases.ts'
import {
  dataOf,
  type ReplyFrame,
  type ReplyWire,
  type StreamReply,
} from '../../wire/services/cache-streams.ts'

export class PiecewiseReply implements Borrower {
  readonly leaseBytes: number
  revokedCount = 0
  /** Whether some bytes have been written, but not all. */
  isPartial = false
  /** Called when the connection has accepted the last byte. */
  onSent: () => void
  readonly #wire: ReplyWire
  readonly #share: ConnectionShare
  readonly #make: () => StreamReply
  #frame: ReplyFrame | undefined
  #data: Uint8Array | undefined
  #writtenBytes = 0
  #isStopped = false

  /**
   * @param make returns the same value at each call
   * @param leaseBytes the size of the reply if `make` decompresses the value into a new buffer, and otherwise 0
   */
  constructor(
    wire: ReplyWire,
    share: ConnectionShare,
    make: () => StreamReply,
    leaseBytes: number,
    onSent: () => void,
  ) {
    this.#wire = wire
    this.#share = share
    this.#make = make
    this.leaseBytes = leaseBytes
    this.onSent = onSent
  }

  get hasBegun(): boolean {
    return this.#writtenBytes > 0
  }

  /** Sends the next piece, and after it the others. */
  proceed(): void {
    // TLS may keep an encrypted copy of what a full connection cannot take.
    if (this.leaseBytes === 0) this.#write(this.#share.connection?.isFull() ? ALLOWANCE_BYTES : undefined)
    else if (this.#data === undefined) this.#share.budget.leases.ask(this)
    else this.#write(ALLOWANCE_BYTES)
  }

  /** Writes all that is left. The stream must have room for the whole reply. */
  sendRest(): void {
    if (this.isPartial) this.#write(undefined)
  }

  /** Sends no further piece. */
  stop(): void {
    this.#isStopped = true
    this.#share.budget.leases.release(this)
    this.#data = undefined
  }

  onGranted(): void {
    this.#write(ALLOWANCE_BYTES)
  }

  onRevoked(): void {
    if (this.#data?.length) freeResult(this.#data)
    this.#data = undefined
  }

  /** @param bytesMax if undefined, the rest is written without a copy */
  #write(bytesMax: number | undefined): void {
    const parts = this.#parts()
    // The first piece checks the caller's credentials, which can end the stream.
    if (this.#isStopped) return
    const totalBytes = lengthOf(parts)
    const end = Math.min(totalBytes, this.#writtenBytes + (bytesMax ?? totalBytes))
    const isCopied = this.leaseBytes > 0 && bytesMax !== undefined
    const views = slice(parts, this.#writtenBytes, end)
    const piece = isCopied ? [copyOf(views)] : views
    this.#writtenBytes = end
    this.isPartial = end < totalBytes
    if (!this.isPartial) {
      if (isCopied) this.onRevoked()
      this.stop()
    }
    this.#wire.write(piece, () => {
      if (end === totalBytes) this.onSent()
      else if (!this.#isStopped) {
        this.#share.budget.leases.noteProgress(this)
        this.proceed()
      }
    })
  }

  #parts(): Uint8Array[] {
    if (this.#data === undefined || this.#frame === undefined) {
      const reply = this.#make()
      this.#frame ??= this.#wire.frame(reply)
      this.#data = dataOf(reply)
    }
    return [this.#frame.head, this.#data, this.#frame.tail]
  }
}

function lengthOf(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, { length }) => sum + length, 0)
}

/** Returns the bytes from `start` to `end` of the joined parts, without copying them. */
function slice(parts: readonly Uint8Array[], start: number, end: number): Uint8Array[] {
  let offset = 0
  return parts.flatMap((part) => {
    const within = part.subarray(Math.max(0, start - offset), Math.max(0, end - offset))
    offset += part.length
    return within.length > 0 ? [within] : []
  })
}

/** `Buffer.concat` would keep a whole slab of its pool alive. */
function copyOf(parts: readonly Uint8Array[]): Uint8Array {
  const copy = Buffer.allocUnsafeSlow(lengthOf(parts))
  let at = 0
  for (const part of parts) {
    copy.set(part, at)
    at += part.length
  }
  return copy
}
