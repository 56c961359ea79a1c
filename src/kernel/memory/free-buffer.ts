/** Frees the memory of a buffer without waiting for the garbage collector. */

/**
 * Detaches the buffer, so that all its views become empty. Node.js has `transfer` from version 21.
 * @returns false if the runtime cannot detach the buffer this way
 */
export function freeBuffer(
  buffer: ArrayBufferLike & { transfer?: (newBytes: number) => ArrayBuffer },
): boolean {
  try {
    return buffer.transfer?.(0) !== undefined
  } catch {
    return false
  }
}
