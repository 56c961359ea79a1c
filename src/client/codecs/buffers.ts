/** Converts byte arrays to Buffers, from which Node.js reads text faster. */

/** A view keeps its memory alive, so only views of a socket's read buffer and smaller arrays are remembered. */
const REMEMBERED_BYTES_MAX = 512 * 1024

/** The last conversion. It lets all values of a frame share one Buffer. */
const last: { bytes: Uint8Array | undefined; buffer: Buffer } = { bytes: undefined, buffer: Buffer.alloc(0) }

/** Returns a Buffer over the same memory. */
export function asBuffer(bytes: Uint8Array): Buffer {
  if (bytes === last.bytes) return last.buffer
  if (Buffer.isBuffer(bytes)) return bytes
  const memory = bytes.buffer
  const buffer = Buffer.from(memory, bytes.byteOffset, bytes.length)
  if (memory.byteLength <= REMEMBERED_BYTES_MAX) {
    last.bytes = bytes
    last.buffer = buffer
  }
  return buffer
}

/** Does what `Buffer.from` does with a byte array, without its checks for other kinds of arguments. */
export function copyToBuffer(bytes: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafe(bytes.length)
  copy.set(bytes)
  return copy
}
