/**
 * A pool of large buffers that all streams of a process share, so that idle streams hold no large buffer and busy
 * streams need not allocate one.
 */

/** A stream keeps a buffer up to this size for itself. */
export const OWN_BUFFER_BYTES_MAX: number = 16 * 1024
/** The size fits any response. As garbage, such buffers would make V8 collect the application's whole heap. */
const SPARE_BYTES_MAX = 2 * 1024 * 1024
const TOTAL_BYTES_MAX = 4 * 1024 * 1024
const SPARES_MAX = 32
/** A small message must not get the largest buffers, because its receiver may keep the whole buffer. */
const OVERSIZE_MAX = 32

export class SpareBuffers {
  #spares: Uint8Array[] = []

  /** Returns a pooled buffer of at least this size, which still holds old data, or undefined if none is available. */
  take(bytes: number): Uint8Array | undefined {
    if (bytes <= OWN_BUFFER_BYTES_MAX) return undefined
    const at = this.#spares.findLastIndex(({ length }) => length >= bytes && length <= bytes * OVERSIZE_MAX)
    if (at >= 0) return this.#spares.splice(at, 1)[0]
    // The buffer that the caller allocates will replace the smaller ones.
    this.#spares = this.#spares.filter(({ length }) => length > bytes)
    return undefined
  }

  /** Adds a buffer to the pool. If the pool is full, the buffers that have been unused longest leave it. */
  give(buffer: Uint8Array): void {
    if (buffer.length > SPARE_BYTES_MAX) return
    const spares = this.#spares
    spares.push(buffer)
    while (
      spares.length > SPARES_MAX ||
      spares.reduce((sum, { length }) => sum + length, 0) > TOTAL_BYTES_MAX
    )
      spares.shift()
  }
}
