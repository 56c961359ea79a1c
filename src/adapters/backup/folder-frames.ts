/**
 * The protocol between a node and the process that does the file work of a backup folder, over a pipe:
 *
 * ```
 * frame := headBytes:u32 bodyBytes:u32 head body
 * ```
 *
 * The head is JSON. The body is passed on in the pieces in which it arrives, so that bulk data is not copied.
 */

import type { Writable } from 'node:stream'
import { noteAllocated } from '../system/allocated-bytes.ts'
import type { FolderFiles } from './folder-files.ts'

/** The file descriptor of the pipe in the process that does the file work. */
export const PIPE_FD = 3

export type FolderCall = keyof FolderFiles

/**
 * A request from the node to the child process. If the last argument is binary data, it is sent as the frame's body.
 */
export interface FolderRequest {
  /** The id that matches the request to its answer. Ids start at 1. */
  readonly id: number
  readonly call: FolderCall
  readonly args: readonly unknown[]
}

/**
 * The child process's answer to a request. A binary result is sent as the frame's body, and any other result in
 * `value`.
 */
export interface FolderAnswer {
  /** The id of the answered request. An id of 0 announces that the process has started. */
  readonly id: number
  readonly value?: unknown
  readonly error?: { readonly message: string; readonly code?: string; readonly path?: string }
}

const SIZES_BYTES = 8

export function writeFrame(pipe: Writable, head: unknown, body: readonly Uint8Array[] = []): void {
  const text = Buffer.from(JSON.stringify(head))
  const sizes = Buffer.alloc(SIZES_BYTES)
  sizes.writeUInt32LE(text.length, 0)
  sizes.writeUInt32LE(
    body.reduce((bytes, piece) => bytes + piece.length, 0),
    4,
  )
  pipe.cork()
  pipe.write(Buffer.concat([sizes, text]))
  for (const piece of body) {
    noteAllocated(piece.length)
    pipe.write(piece)
  }
  pipe.uncork()
}

export class FrameReader {
  readonly #onFrame: (head: unknown, body: readonly Uint8Array[]) => void
  #part: 'sizes' | 'head' | 'body' = 'sizes'
  /** The number of bytes still needed to complete the current part of the frame. */
  #missing = SIZES_BYTES
  #pieces: Uint8Array[] = []
  #bodyBytes = 0
  #head: unknown

  constructor(onFrame: (head: unknown, body: readonly Uint8Array[]) => void) {
    this.#onFrame = onFrame
  }

  push(chunk: Uint8Array): void {
    noteAllocated(chunk.length)
    for (let at = 0; at < chunk.length;) {
      const piece = chunk.subarray(at, at + this.#missing)
      at += piece.length
      this.#missing -= piece.length
      this.#pieces.push(piece)
      while (this.#missing === 0) this.#next()
    }
  }

  /** Processes the part of the frame that has just been completed, and advances to the next part. */
  #next(): void {
    const pieces = this.#pieces
    this.#pieces = []
    switch (this.#part) {
      case 'sizes': {
        const sizes = Buffer.concat(pieces)
        this.#part = 'head'
        this.#missing = sizes.readUInt32LE(0)
        this.#bodyBytes = sizes.readUInt32LE(4)
        return
      }
      case 'head':
        this.#head = JSON.parse(Buffer.concat(pieces).toString())
        this.#part = 'body'
        this.#missing = this.#bodyBytes
        return
      case 'body':
        this.#part = 'sizes'
        this.#missing = SIZES_BYTES
        this.#onFrame(this.#head, pieces)
    }
  }
}
