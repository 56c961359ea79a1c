/** Frees the memory of a buffer without waiting for the garbage collector. */

/** A compressed value can begin a few bytes into its buffer. */
const SLACK_BYTES = 4

/** Detaches the buffer, so that all its views become empty. */
export function freeBuffer(buffer: ArrayBufferLike): void {
  try {
    if ('transfer' in buffer) buffer.transfer(0)
  } catch {
    // The buffer is detached already, or cannot be detached, like the pool of Node.js.
  }
}

/** Frees the buffer of `bytes`, unless it also holds other bytes, as the pool of Node.js does. */
export function freeBytes(bytes: Uint8Array): void {
  if (bytes.buffer.byteLength - bytes.length < SLACK_BYTES) freeBuffer(bytes.buffer)
}
