/**
 * Sends a reply of a gRPC stream in several writes. A large reply needs that, because only a finished write shows that
 * the caller reads, and because TLS keeps an encrypted copy of each write.
 *
 * A reply that has no room in the budget for connections is sent this way too, so that it does not wait for paused
 * streams. A stored value is in memory anyway, and is written as it is. A compressed value is decompressed during a lease
 * (kernel/memory/reply-leases.ts), and is written in small copies. So a caller that pauses holds only one such piece.
 */

import { readRawBytes } from '../../client/codecs/compression.ts'
import { ByteReader } from '../../kernel/bytes.ts'
import { ALLOWANCE_BYTES, type ConnectionShare } from '../../kernel/memory/connection-budget.ts'
import { freeBytes } from '../../kernel/memory/free-buffer.ts'
import type { Borrower } from '../../kernel/memory/reply-leases.ts'
import {
  dataOf,
  type ReplyFrame,
  type ReplyWire,
  type StreamReply,
} from '../../wire/services/cache-streams.ts'
import { isValidBlock, Lz4Reader, WINDOW_BYTES } from './lz4-reader.ts'

/**
 * Up to this size, the first lease covers the whole value, because lz4-napi is several times as fast as `Lz4Reader` on short
 * matches. A stream carries at most 64 KiB of compressed data, so a larger value has long matches.
 */
const WHOLE_BYTES_MAX = 512 * 1024

/** The most that one write takes of a value that is in memory. */
export const WRITE_BYTES_MAX: number = 64 * 1024

/** Builds a reply. With `keepsLz4`, its value stays compressed whatever the caller accepts. */
export type MakeReply = (keepsLz4?: true) => StreamReply

interface Layout extends ReplyFrame {
  readonly dataBytes: number
}

export class PiecewiseReply implements Borrower {
  lossCount = 0
  /** Called when the connection has accepted the last byte. */
  onSent: () => void
  readonly #wire: ReplyWire
  readonly #share: ConnectionShare
  readonly #make: MakeReply
  readonly #expandedBytes: number
  #layout: Layout | undefined
  /** The pieces come from the whole data or from a reader. */
  #data: Uint8Array | undefined
  #reader: Lz4Reader | undefined
  /** How much of the value's data has been written. The frame leaves with the first and the last piece. */
  #writtenBytes = 0
  #hasRoom = false
  #isWriting = false
  #isStopped = false

  /** @param expandedBytes the size of the reply if its value must be decompressed, and otherwise 0 */
  constructor(
    wire: ReplyWire,
    share: ConnectionShare,
    make: MakeReply,
    expandedBytes: number,
    onSent: () => void,
  ) {
    this.#wire = wire
    this.#share = share
    this.#make = make
    this.#expandedBytes = expandedBytes
    this.onSent = onSent
  }

  get hasBegun(): boolean {
    return this.#layout !== undefined
  }

  /** Whether some bytes have been written, but not all. */
  get isPartial(): boolean {
    return this.#writtenBytes > 0 && this.#writtenBytes !== this.#layout?.dataBytes
  }

  get leaseBytes(): number {
    return this.#usesReader ? WINDOW_BYTES : this.#expandedBytes
  }

  get startBytes(): number {
    return this.#usesReader && this.hasBegun ? this.#writtenBytes : this.#expandedBytes
  }

  /** Sends the next piece, and after it the others. */
  proceed(): void {
    const isCompressed = this.#expandedBytes > 0
    if (this.#hasRoom) this.#write(WRITE_BYTES_MAX)
    else if (isCompressed && (this.#data ?? this.#reader) === undefined) this.#share.budget.leases.ask(this)
    // TLS may keep an encrypted copy of what a full connection cannot take.
    else if (isCompressed || this.#share.connection?.isFull()) this.#write(ALLOWANCE_BYTES)
    else this.#write(WRITE_BYTES_MAX)
  }

  /** Sends the rest without a lease. The stream must have room for the whole reply. */
  sendRest(): void {
    this.#share.budget.leases.release(this)
    this.#hasRoom = true
    if (!this.#isWriting) this.proceed()
  }

  /** Sends no further piece. */
  stop(): void {
    this.#isStopped = true
    this.#release()
  }

  onGranted(): void {
    this.#write(ALLOWANCE_BYTES)
  }

  onRevoked(): void {
    this.#release()
    this.lossCount++
  }

  /** A stream that has lost a lease may be slow, and so keeps as little as possible. */
  get #usesReader(): boolean {
    return this.#expandedBytes > (this.lossCount === 0 ? WHOLE_BYTES_MAX : WINDOW_BYTES)
  }

  #release(): void {
    this.#share.budget.leases.release(this)
    if (this.#expandedBytes > 0 && this.#data?.length) freeBytes(this.#data)
    this.#reader?.close()
    this.#data = undefined
    this.#reader = undefined
  }

  #write(bytesMax: number): void {
    this.#layout ??= this.#layOut()
    // Framing the reply checks the caller's credentials, which can end the stream.
    if (this.#isStopped) return
    const { head, tail, dataBytes } = this.#layout
    const start = this.#writtenBytes
    const end = Math.min(dataBytes, start + bytesMax)
    const piece =
      this.#data === undefined && this.#usesReader ? this.#decompress(end - start) : this.#cut(start, end)
    const parts = [piece]
    this.#writtenBytes = end
    if (start === 0) parts.unshift(head)
    if (end === dataBytes) {
      parts.push(tail)
      this.#release()
    }
    this.#isWriting = true
    this.#wire.write(parts, () => {
      this.#isWriting = false
      // A piece that has waited is in V8's old generation, where its garbage would cause full collections.
      if (this.#expandedBytes > 0) freeBytes(piece)
      if (end === dataBytes) this.onSent()
      else if (this.isPartial && !this.#isStopped) {
        this.#share.noteProgress()
        this.#share.budget.leases.noteProgress(this)
        this.proceed()
      }
    })
  }

  #cut(start: number, end: number): Uint8Array {
    this.#data ??= dataOf(this.#make())
    const view = this.#data.subarray(start, end)
    if (this.#expandedBytes === 0) return view
    const piece = Buffer.allocUnsafeSlow(view.length)
    piece.set(view)
    return piece
  }

  #decompress(count: number): Uint8Array {
    if (this.#reader === undefined) {
      this.#reader = new Lz4Reader(blockOf(this.#make(true)).block)
      this.#reader.read(this.#writtenBytes)
    }
    const piece = Buffer.allocUnsafeSlow(count)
    this.#reader.read(count, piece)
    return piece
  }

  /** A damaged block must be found before the first piece leaves, because the caller then gets a gap instead. */
  #layOut(): Layout {
    if (this.#usesReader) {
      const compressed = this.#make(true)
      const { block, dataBytes } = blockOf(compressed)
      if (isValidBlock(block, dataBytes)) return { ...this.#wire.frame(compressed, dataBytes), dataBytes }
    }
    const reply = this.#make()
    const frame = this.#wire.frame(reply)
    this.#data = dataOf(reply)
    return { ...frame, dataBytes: this.#data.length }
  }
}

/** Returns the LZ4 block of the reply's compressed value, and the length of its content. A gap has an empty block. */
function blockOf(reply: StreamReply): { readonly block: Uint8Array; readonly dataBytes: number } {
  const r = new ByteReader(dataOf(reply))
  const dataBytes = r.remaining > 0 ? readRawBytes(r) : 0
  return { block: r.raw(r.remaining), dataBytes }
}
