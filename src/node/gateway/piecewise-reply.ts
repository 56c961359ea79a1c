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

/** After a revocation, a lease covers only this much of the reply, so that more slow readers can hold one at a time. */
const SECTION_BYTES = 256 * 1024

/** The bytes of the encoded reply from `start` to `end`. */
interface Section {
  readonly parts: readonly Uint8Array[]
  readonly start: number
  readonly end: number
  /** The decompressed value, if `parts` contains it. */
  readonly expanded?: Uint8Array | undefined
}

export class PiecewiseReply implements Borrower {
  readonly expandedBytes: number
  leaseBytes: number
  /** Called when the connection has accepted the last byte. */
  onSent: () => void
  readonly #wire: ReplyWire
  readonly #share: ConnectionShare
  readonly #make: () => StreamReply
  #frame: ReplyFrame | undefined
  #kept: Section | undefined
  #totalBytes = 0
  #writtenBytes = 0
  #isStopped = false

  /**
   * @param make returns the same value at each call
   * @param expandedBytes the size of the reply if `make` decompresses the value into a new buffer, and otherwise 0
   */
  constructor(
    wire: ReplyWire,
    share: ConnectionShare,
    make: () => StreamReply,
    expandedBytes: number,
    onSent: () => void,
  ) {
    this.#wire = wire
    this.#share = share
    this.#make = make
    this.expandedBytes = expandedBytes
    this.leaseBytes = expandedBytes
    this.onSent = onSent
  }

  get hasBegun(): boolean {
    return this.#writtenBytes > 0
  }

  /** Whether some bytes have been written, but not all. */
  get isPartial(): boolean {
    return this.hasBegun && this.#writtenBytes < this.#totalBytes
  }

  /** Sends the next piece, and after it the others. */
  proceed(): void {
    if (this.#kept === undefined && this.expandedBytes > 0) this.#share.budget.leases.ask(this)
    else {
      this.#kept ??= this.#build()
      // TLS may keep an encrypted copy of what a full connection cannot take.
      const isSmall = this.expandedBytes > 0 || this.#share.connection?.isFull()
      this.#write(this.#kept, isSmall ? ALLOWANCE_BYTES : undefined)
    }
  }

  /** Writes all that is left. The stream must have room for the whole reply. */
  sendRest(): void {
    if (this.isPartial)
      this.#write(this.#kept?.end === this.#totalBytes ? this.#kept : this.#build(), undefined)
  }

  /** Sends no further piece. */
  stop(): void {
    this.#isStopped = true
    this.#release()
  }

  onGranted(): void {
    const whole = this.#build()
    if (this.leaseBytes === this.expandedBytes) this.#kept = whole
    else {
      const start = this.#writtenBytes
      const end = Math.min(whole.end, start + this.leaseBytes)
      this.#kept = { parts: [copyOf(slice(whole.parts, start, end))], start, end }
      free(whole)
    }
    this.proceed()
  }

  onRevoked(): void {
    free(this.#kept)
    this.#kept = undefined
    this.leaseBytes = Math.min(this.expandedBytes, SECTION_BYTES)
  }

  #release(): void {
    this.#share.budget.leases.release(this)
    this.#kept = undefined
  }

  /** @param bytesMax if undefined, the rest of the section is written without a copy */
  #write(section: Section, bytesMax: number | undefined): void {
    // The first piece checks the caller's credentials, which can end the stream.
    if (this.#isStopped) return
    const end = Math.min(section.end, this.#writtenBytes + (bytesMax ?? section.end))
    const isCopied = this.expandedBytes > 0 && bytesMax !== undefined
    const views = slice(section.parts, this.#writtenBytes - section.start, end - section.start)
    const piece = isCopied ? [copyOf(views)] : views
    this.#writtenBytes = end
    if (end === section.end) {
      if (isCopied) free(section)
      this.#release()
    }
    this.#wire.write(piece, () => {
      if (end === this.#totalBytes) this.onSent()
      else if (this.isPartial && !this.#isStopped) {
        this.#share.budget.leases.noteProgress(this)
        this.proceed()
      }
    })
  }

  #build(): Section {
    const reply = this.#make()
    const data = dataOf(reply)
    this.#frame ??= this.#wire.frame(reply)
    const parts = [this.#frame.head, data, this.#frame.tail]
    this.#totalBytes = lengthOf(parts)
    return { parts, start: 0, end: this.#totalBytes, expanded: this.expandedBytes > 0 ? data : undefined }
  }
}

function free(section: Section | undefined): void {
  if (section?.expanded?.length) freeResult(section.expanded)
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
