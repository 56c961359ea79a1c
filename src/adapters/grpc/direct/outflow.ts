/**
 * The sending side of a direct connection, which writes messages in DATA frames as far as the peer's flow-control
 * window allows.
 *
 * A message that fits the window takes one frame and one write. Other messages are queued here, in order. ringcache
 * always renews the connection's window and the stream's window together, so one number tracks both windows.
 *
 * The kernel usually accepts a small frame synchronously. All connections therefore write small frames from one shared
 * buffer, which stays in the CPU's cache, and need no write callback. If a socket still needs the bytes after the
 * write, that socket keeps the buffer, and a new shared buffer is allocated.
 */

import type { Socket } from 'node:net'
import { freeBuffer } from '../../../kernel/memory/free-buffer.ts'
import { IS_NODE } from '../../system/runtime.ts'
import { MessageWriter, PREFIX_BYTES, writeMessage } from '../message-framing.ts'
import { tlsPortionBytes, tlsWriters } from '../tls-portions.ts'
import { violation } from './frame-parser.ts'
import { FRAME_BYTES_MAX, HEADER_BYTES, INITIAL_WINDOW_BYTES, STREAM, Type, writeHeader } from './frames.ts'
import { INCREMENT_BYTES_MIN } from './inflow.ts'

const WINDOW_BYTES_MAX = 2 ** 31 - 1
/** There are two sizes of shared buffers, so that a socket that keeps one for a small frame holds little memory. */
const SMALL_SHARED_BYTES = 16 * 1024
const SHARED_BYTES = 64 * 1024
const NOTHING = Buffer.alloc(0)

/** Requests for reads, results of writes and acknowledgements are at most this long, and have few different lengths. */
const REUSED_VIEW_BYTES_MAX = 256

class SharedBuffer {
  readonly memory: ArrayBuffer
  /** Short views by their length. Creating a view costs as much as filling it. */
  readonly #views = new Array<Buffer | undefined>(REUSED_VIEW_BYTES_MAX + 1).fill(undefined)

  constructor(bytes: number) {
    this.memory = new ArrayBuffer(bytes)
  }

  viewOf(length: number): Buffer {
    if (length > REUSED_VIEW_BYTES_MAX) return Buffer.from(this.memory, 0, length)
    this.#views[length] ??= Buffer.from(this.memory, 0, length)
    return this.#views[length]
  }
}

const shared: [small?: SharedBuffer | undefined, large?: SharedBuffer | undefined] = []

interface Piece {
  bytes: Uint8Array
  /** Called when the socket no longer needs the bytes. */
  readonly done: (() => void) | undefined
}

export class Outflow {
  /** Called when a write has completed, and the rest of the queued data has to wait for the window. */
  onWindowSpent: (() => void) | undefined
  readonly #socket: Socket
  readonly #drained: () => void
  /**
   * Whether the socket can complete a write synchronously, which is required for using the shared buffer. This is false
   * with TLS, whose writes are always asynchronous. It is also false on runtimes other than Node.js, which may silently
   * hold on to the written bytes.
   */
  readonly #writesAtOnce: boolean
  readonly #writesPortions: boolean
  readonly #writer = new MessageWriter()
  readonly #waiting: Piece[] = []
  #waitingBytes = 0
  /** The size of a formerly shared buffer that the socket still needs. */
  #keptBytes = 0
  #windowBytes = INITIAL_WINDOW_BYTES
  /** The frame that ends the stream. The frame is held here until all queued data has been sent. */
  #end: Piece | undefined
  /**
   * Releases a written message's buffer for reuse, unless the socket is destroyed. A destroyed socket calls its write
   * callbacks early and may still be sending from the buffer, so the buffer must not be reused.
   */
  readonly #written = (): void => {
    if (this.#socket.destroyed) return
    this.#writer.written()
    this.checkDrained()
  }

  constructor(socket: Socket, drained: () => void, isAccepted = false) {
    this.#socket = socket
    this.#drained = drained
    this.#writesAtOnce = IS_NODE && !('encrypted' in socket)
    this.#writesPortions = isAccepted && 'encrypted' in socket
    if (this.#writesPortions) tlsWriters.add(this)
  }

  get queuedBytes(): number {
    return this.#waitingBytes + this.#socket.writableLength
  }

  /** A buffer stays in memory until its last byte has left. */
  get heldBytes(): number {
    return Math.max(this.queuedBytes, this.#writer.heldBytes + this.#keptBytes)
  }

  /** Whether queued data can leave only after a window update has been read. */
  get awaitsWindow(): boolean {
    return this.#waitingBytes > 0 && this.#windowBytes === 0
  }

  send(message: Uint8Array): void {
    const socket = this.#socket
    const length = PREFIX_BYTES + message.length
    if (this.#waitingBytes > 0 || length > this.#sendableBytes) {
      this.#add(this.#writer.frame(message), this.#written)
      this.#sendWaiting()
      return
    }
    this.#windowBytes -= length
    const isIdle = socket.writableLength === 0 && socket.writableCorked === 0
    if (isIdle && this.#writesAtOnce && HEADER_BYTES + length <= SHARED_BYTES) {
      this.#sendShared(message, length)
      return
    }
    const frame = this.#writer.frame(message, 0, HEADER_BYTES)
    writeHeader(frame, length, Type.data, 0, STREAM)
    socket.write(frame, this.#written)
  }

  sendParts(head: Uint8Array, parts: readonly Uint8Array[], sent: () => void): void {
    const bytes = parts.reduce((sum, part) => sum + part.length, 0)
    const done = (): void => {
      sent()
      this.checkDrained()
    }
    this.#add(this.#writer.frame(head, bytes), this.#written)
    for (const [index, part] of parts.entries())
      this.#add(part, index === parts.length - 1 ? done : undefined)
    this.#sendWaiting()
  }

  /** Sends the end-of-stream frame once all queued data has been sent. */
  end(frame: Uint8Array, done: () => void): void {
    this.#end = { bytes: frame, done }
    this.#sendWaiting()
  }

  /**
   * Applies a window update from the peer.
   * @throws CacheError PROTOCOL_ERROR for an increment that a ringcache peer would never send
   */
  widen(bytes: number): void {
    this.#windowBytes += bytes
    if (bytes < INCREMENT_BYTES_MIN || this.#windowBytes > WINDOW_BYTES_MAX)
      throw violation(`the peer has changed the flow-control window by ${bytes} bytes`)
    this.#sendWaiting()
  }

  /**
   * Calls the `drained` callback if nothing is queued, or else sends the next portion of the queued data. Call this
   * method whenever a write to the socket has completed.
   */
  checkDrained(): void {
    if (this.queuedBytes === 0) this.#drained()
    else if (this.#writesPortions && !this.#socket.destroyed && this.#socket.writableLength === 0) {
      this.#sendWaiting()
      if (this.awaitsWindow) this.onWindowSpent?.()
    }
  }

  /** Discards the queued data and runs its callbacks, after the socket has been destroyed. */
  drop(): void {
    tlsWriters.delete(this)
    this.#end = undefined
    for (const { done } of this.#waiting.splice(0)) done?.()
  }

  get #sendableBytes(): number {
    if (!this.#writesPortions) return this.#windowBytes
    return Math.min(this.#windowBytes, tlsPortionBytes() - this.#socket.writableLength)
  }

  #sendShared(message: Uint8Array, length: number): void {
    const size = HEADER_BYTES + length <= SMALL_SHARED_BYTES ? 0 : 1
    shared[size] ??= new SharedBuffer(size === 0 ? SMALL_SHARED_BYTES : SHARED_BYTES)
    const frame = shared[size].viewOf(HEADER_BYTES + length)
    writeHeader(frame, length, Type.data, 0, STREAM)
    writeMessage(frame, HEADER_BYTES, message, 0)
    this.#socket.write(frame)
    if (this.#socket.writableLength === 0) return
    const kept = shared[size].memory
    shared[size] = undefined
    this.#keptBytes = kept.byteLength
    this.#socket.write(NOTHING, () => {
      if (!this.#socket.destroyed) freeBuffer(kept)
      this.#keptBytes = 0
      this.checkDrained()
    })
  }

  #add(bytes: Uint8Array, done: Piece['done']): void {
    this.#waiting.push({ bytes, done })
    this.#waitingBytes += bytes.length
  }

  #sendWaiting(): void {
    const socket = this.#socket
    socket.cork()
    while (this.#waitingBytes > 0 && this.#sendableBytes > 0)
      this.#sendFrame(Math.min(this.#waitingBytes, this.#sendableBytes, FRAME_BYTES_MAX))
    if (this.#waitingBytes === 0 && this.#end !== undefined) {
      socket.write(this.#end.bytes, this.#end.done)
      this.#end = undefined
    }
    socket.uncork()
  }

  #sendFrame(length: number): void {
    const header = Buffer.allocUnsafe(HEADER_BYTES)
    writeHeader(header, length, Type.data, 0, STREAM)
    this.#socket.write(header, this.#writesPortions ? () => this.checkDrained() : undefined)
    this.#windowBytes -= length
    this.#waitingBytes -= length
    let left = length
    let count = 0
    for (const piece of this.#waiting) {
      if (piece.bytes.length > left) {
        if (left > 0) this.#socket.write(piece.bytes.subarray(0, left))
        piece.bytes = piece.bytes.subarray(left)
        break
      }
      this.#socket.write(piece.bytes, piece.done)
      left -= piece.bytes.length
      count++
    }
    this.#waiting.splice(0, count)
  }
}
