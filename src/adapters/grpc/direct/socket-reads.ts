/**
 * Reads all direct connections of the process into one buffer. Node.js otherwise allocates memory outside the heap for each read,
 * which costs as much as the read itself.
 *
 * Node.js offers this as the option `onread`, but not for sockets that a server has accepted. So this module sets the members that
 * the option sets. They are private: where they are missing, and on other runtimes, it uses `data` events.
 */

import type { Socket } from 'node:net'
import { readTasks } from '../../system/read-tasks.ts'
import { IS_NODE } from '../../system/runtime.ts'

/** The bytes up to `end` are valid until it returns. */
export type OnRead = (end: number, bytes: Uint8Array) => void

const BUFFER_BYTES = 256 * 1024
/** Kept messages are cut from slabs. One that is kept for long holds its whole slab, so slabs are small. */
const SLAB_BYTES = 32 * 1024
const IN_SLAB_BYTES_MAX = SLAB_BYTES / 8

let shared: Uint8Array | undefined
let slab: ArrayBufferLike = new ArrayBuffer(0)
let slabBytes = 0

/** Passes on what the socket has already read, and all that follows. */
export function readInto(socket: Socket, onRead: OnRead): void {
  if (IS_NODE) useSharedBuffer(socket, readTasks.around(onRead))
  for (let early = socket.read(); early !== null; early = socket.read()) onRead(early.length, early)
  socket.on('data', (bytes: Buffer) => onRead(bytes.length, bytes)).resume()
}

/** Returns a copy that outlives the read. */
export function copyOfRead(view: Uint8Array): Uint8Array {
  const { length } = view
  let copy: Uint8Array
  if (length > IN_SLAB_BYTES_MAX) copy = new Uint8Array(Buffer.allocUnsafeSlow(length).buffer, 0, length)
  else {
    // A slab that somebody has transferred has no bytes left.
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

function useSharedBuffer(socket: Socket, onRead: OnRead): void {
  const symbols = Object.getOwnPropertySymbols(socket)
  const [buffer, callback] = ['kBuffer', 'kBufferCb'].map((name) =>
    symbols.find(({ description }) => description === name),
  )
  const handle: { useUserBuffer?(buffer: Uint8Array): void } | null = Reflect.get(socket, '_handle')
  if (buffer === undefined || callback === undefined || typeof handle?.useUserBuffer !== 'function') return
  shared ??= new Uint8Array(BUFFER_BYTES)
  Reflect.set(socket, buffer, shared)
  Reflect.set(socket, callback, onRead)
  handle.useUserBuffer(shared)
}
