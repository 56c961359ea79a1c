/**
 * Frees the memory of socket reads as soon as their data has been consumed.
 *
 * node:http2 reads into a new ArrayBuffer of up to 64 KiB each time. With large values, hundreds of MiB per second
 * would wait for garbage collection, which V8 starts after every 32 MiB of such buffers. The collections would take a
 * third of the time of nodes and clients, in pauses of 10 ms. Detaching a buffer frees it at once, and costs 2 µs.
 *
 * All pieces of a read are views of one buffer, and reads are sequential. A piece from a new buffer therefore means
 * that the previous buffer has been consumed. This holds only on a connection with a single stream, and only if no view
 * of the buffer is retained.
 */

import { freeBuffer } from '../../kernel/memory/free-buffer.ts'

export class SpentReads {
  readonly #isAlone: () => boolean
  #current: ArrayBufferLike | undefined
  #isKept = false

  /** @param isAlone returns whether the connection has only ever had one stream */
  constructor(isAlone: () => boolean) {
    this.#isAlone = isAlone
  }

  /**
   * Records that a piece of data has arrived. If the piece lies in a new read buffer, the previous buffer has been
   * fully consumed and can be freed.
   */
  arrived(piece: Uint8Array): void {
    const { buffer } = piece
    const spent = this.#current
    if (buffer === spent) return
    this.#current = buffer
    const isKept = this.#isKept
    this.#isKept = false
    if (!isKept && spent !== undefined && this.#isAlone()) freeBuffer(spent)
  }

  /** Prevents the current read buffer from being freed, because a view of the buffer may still be in use. */
  keep(): void {
    this.#isKept = true
  }
}
