/** Frees the memory of a buffer without waiting for the garbage collector. */

/** A compressed value can begin a few bytes into its buffer. */
const SLACK_BYTES = 4

let closedPort: InstanceType<typeof MessageChannel>['port1'] | undefined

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

/** Frees the buffer of `bytes`, unless it also holds other bytes, as the pool of Node.js does. */
export function freeBytes(bytes: Uint8Array): void {
  if (bytes.buffer.byteLength - bytes.length < SLACK_BYTES) freeBuffer(bytes.buffer)
}

/** Frees the buffer on any version of Node.js. Without `transfer`, it is sent to a closed port. */
export function discardBuffer(buffer: ArrayBufferLike): void {
  if (freeBuffer(buffer) || !(buffer instanceof ArrayBuffer)) return
  if (closedPort === undefined) {
    closedPort = new MessageChannel().port1
    closedPort.close()
  }
  closedPort.postMessage(undefined, [buffer])
}
