/**
 * Buffers the replies that a client has not read yet, with little memory overhead.
 *
 * Data that the socket cannot accept at once is copied into buffers here. Short replies would take many times their
 * size in the socket's own queue, because the socket keeps a separate object for each write. Concatenating them would
 * not help, because V8 stores the result as a tree of its parts.
 */

import type { Duplex } from 'node:stream'
import type { Binary } from '../resp/reply.ts'

/**
 * Strings of at least this length are converted to a buffer before they are written to the socket. Otherwise Node.js
 * would keep two copies of the string during the write. Shorter strings need no conversion, because Node.js copies them
 * only to the stack.
 */
const CHUNK_BYTES = 16 * 1024
const EMPTY: Buffer = Buffer.alloc(0)

/**
 * Copies a long reply into a Buffer outside the V8 heap. V8 lets garbage grow to several times the live heap, so
 * replies queued on the heap would cost a multiple of their size.
 */
export function offHeapIfLong(text: Binary): Binary | Buffer {
  return text.length < CHUNK_BYTES ? text : Buffer.from(text, 'latin1')
}

export class Output {
  readonly #socket: Duplex
  readonly #written: () => void
  #text: Binary = ''
  #chunks: Buffer[] = []
  /** The chunk that is being filled. */
  #tail = EMPTY
  #tailBytes = 0
  #heldBytes = 0
  #isWriting = false

  /** @param written called when the socket has finished writing bytes that were buffered here */
  constructor(socket: Duplex, written: () => void) {
    this.#socket = socket
    this.#written = written
  }

  get unreadBytes(): number {
    return this.#socket.destroyed ? 0 : this.#heldBytes + this.#socket.writableLength
  }

  /** Appends a reply to the output. The caller must call `flush` in the same event-loop turn. */
  add(reply: Binary | Buffer): void {
    if (typeof reply === 'string') {
      this.#text += reply
      if (this.#text.length >= CHUNK_BYTES) this.#moveTextToBuffers()
    } else if (!this.#socket.destroyed) {
      this.#moveTextToBuffers()
      if (this.#tailBytes > 0) this.#chunks.push(this.#tail.subarray(0, this.#tailBytes))
      this.#tail = this.#tail.subarray(this.#tailBytes)
      this.#tailBytes = 0
      this.#chunks.push(reply)
      this.#heldBytes += reply.length
    }
  }

  flush(): void {
    if (this.#text !== '' && this.unreadBytes === 0 && !this.#socket.destroyed) {
      this.#socket.write(this.#text, 'latin1')
      this.#text = ''
      return
    }
    this.#moveTextToBuffers()
    if (!this.#isWriting) this.#writeHeld()
  }

  end(done: () => void): void {
    this.#writeHeld()
    this.#socket.end(done)
  }

  discard(): void {
    this.#chunks = []
    this.#tail = EMPTY
    this.#tailBytes = 0
    this.#heldBytes = 0
  }

  #moveTextToBuffers(): void {
    const text = this.#text
    this.#text = ''
    if (text === '' || this.#socket.destroyed) return
    this.#heldBytes += text.length
    const taken = this.#tail.write(text, this.#tailBytes, 'latin1')
    this.#tailBytes += taken
    if (taken === text.length) return
    if (this.#tailBytes > 0) this.#chunks.push(this.#tail)
    this.#tail = Buffer.allocUnsafeSlow(Math.max(CHUNK_BYTES, text.length - taken))
    this.#tailBytes = this.#tail.write(text.slice(taken), 'latin1')
  }

  #writeHeld(): void {
    if (this.#heldBytes === 0) return
    const socket = this.#socket
    const chunks = this.#chunks
    const last = this.#tail.subarray(0, this.#tailBytes)
    this.discard()
    if (socket.destroyed) return
    this.#isWriting = true
    socket.cork()
    for (const chunk of chunks) socket.write(chunk)
    socket.write(last, () => {
      this.#isWriting = false
      this.#writeHeld()
      this.#written()
    })
    socket.uncork()
  }
}
