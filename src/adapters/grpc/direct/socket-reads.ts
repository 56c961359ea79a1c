/**
 * Reads all direct connections of the process into one shared buffer. Node.js would otherwise allocate memory outside
 * the heap for each read, which costs as much as the read itself.
 *
 * Node.js offers this feature as the option `onread`, but not for sockets that a server has accepted. This module
 * therefore sets the private socket members that the option would set. If these members are missing, and on other
 * runtimes, the module falls back to `data` events.
 */

import type { Socket } from 'node:net'
import { readTasks } from '../../system/read-tasks.ts'
import { IS_NODE } from '../../system/runtime.ts'

/** The callback for a socket read. The bytes up to `end` are valid only until the callback returns. */
export type OnRead = (end: number, bytes: Uint8Array) => void

export const READ_BYTES_MAX: number = 256 * 1024
/**
 * The size of the slabs from which copies of small messages are allocated. Slabs are small, because a long-lived
 * message keeps its whole slab in memory.
 */
const SLAB_BYTES = 32 * 1024
const IN_SLAB_BYTES_MAX = SLAB_BYTES / 8

let shared: Uint8Array | undefined
let slab: ArrayBufferLike = new ArrayBuffer(0)
let slabBytes = 0

/** Passes the socket's buffered data, and all data that arrives later, to `onRead`. */
export function readInto(socket: Socket, onRead: OnRead): void {
  if (IS_NODE) useSharedBuffer(socket, readTasks.around(onRead))
  for (let early = socket.read(); early !== null; early = socket.read()) onRead(early.length, early)
  socket.on('data', (bytes: Buffer) => onRead(bytes.length, bytes)).resume()
}

/** Copies bytes out of the shared read buffer, so that they stay valid after the read. */
export function copyOfRead(view: Uint8Array): Uint8Array {
  const { length } = view
  let copy: Uint8Array
  if (length > IN_SLAB_BYTES_MAX) copy = new Uint8Array(Buffer.allocUnsafeSlow(length).buffer, 0, length)
  else {
    // Start a new slab if the copy does not fit. A slab that was detached by a transfer has a `byteLength` of 0, so
    // this check replaces it too.
    if (slabBytes + length > slab.byteLength) {
      slab = Buffer.allocUnsafeSlow(SLAB_BYTES).buffer
      slabBytes = 0
    }
    copy = new Uint8Array(slab, slabBytes, length)
    slabBytes += length
  }
  copy.set(view)
  return copy
}

/**
 * Lets `nextBytes` choose the size of each read of a socket that `readInto` reads. Node.js asks at the end of the
 * previous read.
 */
export function limitReads(socket: Socket, nextBytes: () => number): void {
  const generator = memberOf(socket, 'kBufferGen')
  if (generator === undefined) return
  let size = READ_BYTES_MAX
  Reflect.set(socket, generator, (): Uint8Array | undefined => {
    const previous = size
    size = nextBytes()
    return size === previous ? undefined : shared?.subarray(0, size)
  })
}

function memberOf(socket: Socket, name: string): symbol | undefined {
  return Object.getOwnPropertySymbols(socket).find(({ description }) => description === name)
}

function useSharedBuffer(socket: Socket, onRead: OnRead): void {
  const [buffer, callback] = [memberOf(socket, 'kBuffer'), memberOf(socket, 'kBufferCb')]
  const handle: { useUserBuffer?(buffer: Uint8Array): void } | null = Reflect.get(socket, '_handle')
  if (buffer === undefined || callback === undefined || typeof handle?.useUserBuffer !== 'function') return
  shared ??= new Uint8Array(READ_BYTES_MAX)
  Reflect.set(socket, buffer, shared)
  Reflect.set(socket, callback, onRead)
  handle.useUserBuffer(shared)
}
