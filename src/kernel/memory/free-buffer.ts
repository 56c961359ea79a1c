/** Frees the memory of a buffer without waiting for the garbage collector. */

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

/** Frees the buffer on any version of Node.js. Without `transfer`, it is sent to a closed port. */
export function discardBuffer(buffer: ArrayBufferLike): void {
  if (freeBuffer(buffer) || !(buffer instanceof ArrayBuffer)) return
  if (closedPort === undefined) {
    closedPort = new MessageChannel().port1
    closedPort.close()
  }
  closedPort.postMessage(undefined, [buffer])
}
