/**
 * A pool of large buffers that all streams of a process share, so that idle streams hold no large buffer and busy
 * streams need not allocate one. A buffer that leaves the pool is freed at once, because it has usually reached V8's old
 * generation, and a crowd of streams would leave more garbage there than a full node has room for.
 */

import { freeBuffer } from './free-buffer.ts'

/** A stream keeps a buffer up to this size for itself. */
export const OWN_BUFFER_BYTES_MAX: number = 4 * 1024
/** The size fits any response. As garbage, such buffers would make V8 collect the application's whole heap. */
const SPARE_BYTES_MAX = 2 * 1024 * 1024
const TOTAL_BYTES_MAX = 4 * 1024 * 1024
const SPARES_MAX = 32
const SIZE_STEP = 8 * 1024
/** A small message must not get the largest buffers, because its receiver may keep the whole buffer. */
const OVERSIZE_MAX = 32

export class SpareBuffers {
  readonly #spares: Uint8Array[] = []
  #bytes = 0

  /** Returns a buffer of at least this size, which may hold old data. */
  take(bytes: number): Uint8Array {
    const at = this.#spares.findLastIndex(({ length }) => length >= bytes && length <= bytes * OVERSIZE_MAX)
    // Round the size up, so that the buffer also fits the frames that are a little longer.
    return at < 0 ? new Uint8Array(Math.ceil(bytes / SIZE_STEP) * SIZE_STEP) : this.#remove(at)
  }

  /** Adds a buffer to the pool. If the pool is full, the buffers that have been unused longest are freed. */
  give(buffer: Uint8Array): void {
    if (buffer.length > SPARE_BYTES_MAX) return
    this.#spares.push(buffer)
    this.#bytes += buffer.length
    while (this.#spares.length > SPARES_MAX || this.#bytes > TOTAL_BYTES_MAX)
      freeBuffer(this.#remove(0).buffer)
  }

  #remove(at: number): Uint8Array {
    const spare = this.#spares.splice(at, 1)[0] as Uint8Array
    this.#bytes -= spare.length
    return spare
  }
}

export const SPARES: SpareBuffers = new SpareBuffers()
