/**
 * Frees the memory of socket reads as soon as it is consumed.
 *
 * node:http2 reads into a new ArrayBuffer of up to 64 KiB each time. With large values, hundreds of MiB a second would
 * wait for the garbage collector, which V8 starts for every 32 MiB of them. That took a third of the time of nodes and
 * clients, in pauses of 10 ms. Detaching a buffer frees it at once, for 2 µs.
 *
 * All pieces of a read are views of one buffer, and reads are sequential, so a piece of another buffer means that the
 * previous one is consumed. This holds only on a connection with a single stream, and for buffers of which no view is
 * kept.
 */

import { MessageChannel } from 'node:worker_threads'
import { freeBuffer } from '../../kernel/free-buffer.ts'

export class SpentReads {
  readonly #isAlone: () => boolean
  #current: ArrayBufferLike | undefined
  #isKept = false

  /** @param isAlone whether the connection has had one stream only */
  constructor(isAlone: () => boolean) {
    this.#isAlone = isAlone
  }

  /** A piece of a read arrived; earlier pieces are consumed. */
  arrived(piece: Uint8Array): void {
    const { buffer } = piece
    const spent = this.#current
    if (buffer === spent) return
    this.#current = buffer
    const isKept = this.#isKept
    this.#isKept = false
    if (!isKept && spent instanceof ArrayBuffer && this.#isAlone()) free(spent)
  }

  /** Keeps the newest read, because a view of it may still be in use. */
  keep(): void {
    this.#isKept = true
  }
}

const nowhere = new MessageChannel().port1
nowhere.close()

function free(buffer: ArrayBuffer): void {
  // Posting a buffer to a closed port detaches it here and drops it.
  if (!freeBuffer(buffer)) nowhere.postMessage(undefined, [buffer])
}
