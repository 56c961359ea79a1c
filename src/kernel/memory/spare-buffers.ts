/**
 * A pool of large buffers that all streams of a process share, so that idle streams hold no large buffer and busy
 * streams need not allocate one.
 */

/** A stream keeps a buffer up to this size for itself. */
export const OWN_BUFFER_BYTES_MAX: number = 16 * 1024
/** The size fits any response. As garbage, such buffers would make V8 collect the application's whole heap. */
const SPARE_BYTES_MAX = 2 * 1024 * 1024
const TOTAL_BYTES_MAX = 4 * 1024 * 1024
const SPARES_MAX = 8

export class SpareBuffers {
  readonly #spares: Uint8Array[] = []

  /** Returns a pooled buffer of at least this size, which still holds old data, or undefined if none is available. */
  take(bytes: number): Uint8Array | undefined {
    const spare = bytes > OWN_BUFFER_BYTES_MAX ? this.#spares.pop() : undefined
    return spare !== undefined && spare.length >= bytes ? spare : undefined
  }

  give(buffer: Uint8Array): void {
    const totalBytes = this.#spares.reduce((sum, spare) => sum + spare.length, buffer.length)
    if (buffer.length <= SPARE_BYTES_MAX && totalBytes <= TOTAL_BYTES_MAX && this.#spares.length < SPARES_MAX)
      this.#spares.push(buffer)
  }
}
