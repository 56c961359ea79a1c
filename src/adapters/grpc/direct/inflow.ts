/**
 * The receiving side of a direct connection, which handles flow control and buffers data while the stream is paused.
 *
 * The socket is read during a long pause, so that the stream still answers pings. The flow-control window is renewed only
 * for delivered bytes, and a peer that exceeds the window is rejected. At most one window of data is therefore ever
 * buffered here.
 */

import { freeBuffer } from '../../../kernel/memory/free-buffer.ts'
import type { CarrierEvents } from '../carrier.ts'
import { violation } from './frame-parser.ts'
import { INITIAL_WINDOW_BYTES } from './frames.ts'

/** The flow-control window is renewed once this fraction of it has been delivered. */
const RENEW_SHARE = 1 / 4
/**
 * The smallest window increment that ringcache sends. Tiny increments would make the sender queue a write for every few
 * bytes.
 */
export const INCREMENT_BYTES_MIN: number = Math.floor(INITIAL_WINDOW_BYTES * RENEW_SHARE)
/** Buffered bytes are packed into blocks, so that many short frames take no more memory than one long frame. */
const BLOCK_BYTES = 8 * 1024
const SPARE_BLOCKS_MAX = 256
/**
 * Blocks that all streams of the process reuse. On a busy node, a block waits long enough to reach V8's old generation,
 * where only a full collection would free it.
 */
const spareBlocks: Uint8Array[] = []

interface Block {
  readonly bytes: Uint8Array
  start: number
  end: number
}

export class Inflow {
  /** The consumer of the data. The carrier sets this field before it reads the socket. */
  receiver: Pick<CarrierEvents, 'data'> | undefined
  readonly #ended: () => void
  readonly #grant: (bytes: number) => void
  readonly #waiting: Block[] = []
  #windowBytes = INITIAL_WINDOW_BYTES
  /** The number of bytes that the peer may still send, and the number delivered since the window was last renewed. */
  #allowedBytes = INITIAL_WINDOW_BYTES
  #deliveredBytes = 0
  #isPaused = false
  /** The state `ending` means that the end of the stream has arrived, but buffered data has yet to be delivered. */
  #state: 'open' | 'ending' | 'ended' = 'open'

  /** @param grant sends a window update that lets the peer send `bytes` more bytes */
  constructor(grant: (bytes: number) => void, ended: () => void) {
    this.#ended = ended
    this.#grant = grant
  }

  /**
   * Delivers incoming bytes, or buffers them while the stream is paused.
   * @throws CacheError PROTOCOL_ERROR if the bytes exceed the window or follow the end of the stream
   */
  receive(bytes: Uint8Array, start: number, end: number): void {
    this.#allowedBytes -= end - start
    if (this.#allowedBytes < 0) throw violation('the peer has exceeded its flow-control window')
    if (this.#state !== 'open') throw violation('data has arrived after the end of the stream')
    const taken = this.#isPaused ? start : this.#deliver(bytes, start, end)
    if (taken < end) this.#hold(bytes.subarray(taken, end))
  }

  /**
   * Records that the peer has ended the stream.
   * @throws CacheError PROTOCOL_ERROR if the stream has already ended
   */
  receiveEnd(): void {
    if (this.#state !== 'open') throw violation('the stream has ended twice')
    this.#state = 'ending'
    this.#checkEnd()
  }

  get heldBytes(): number {
    return this.#waiting.length * BLOCK_BYTES
  }

  widen(windowBytes: number): void {
    const bytes = windowBytes - this.#windowBytes
    if (bytes < INCREMENT_BYTES_MIN) return
    this.#windowBytes = windowBytes
    this.#allow(bytes)
  }

  pause(): void {
    this.#isPaused = true
  }

  resume(): void {
    this.#isPaused = false
    for (let block = this.#waiting[0]; block !== undefined && !this.#isPaused; block = this.#waiting[0]) {
      block.start = this.#deliver(block.bytes, block.start, block.end)
      if (block.start < block.end) continue
      this.#waiting.shift()
      if (spareBlocks.length < SPARE_BLOCKS_MAX) spareBlocks.push(block.bytes)
      else freeBuffer(block.bytes.buffer)
    }
    this.#checkEnd()
  }

  #deliver(bytes: Uint8Array, start: number, end: number): number {
    const taken = this.receiver?.data(bytes, start, end) ?? end
    this.#deliveredBytes += taken - start
    if (this.#deliveredBytes >= this.#windowBytes * RENEW_SHARE && this.#state === 'open') {
      this.#allow(this.#deliveredBytes)
      this.#deliveredBytes = 0
    }
    return taken
  }

  #allow(bytes: number): void {
    this.#allowedBytes += bytes
    this.#grant(bytes)
  }

  #hold(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length;) {
      let block = this.#waiting.at(-1)
      if (block === undefined || block.end === block.bytes.length) {
        block = { bytes: spareBlocks.pop() ?? new Uint8Array(BLOCK_BYTES), start: 0, end: 0 }
        this.#waiting.push(block)
      }
      const piece = bytes.subarray(at, at + block.bytes.length - block.end)
      block.bytes.set(piece, block.end)
      block.end += piece.length
      at += piece.length
    }
  }

  #checkEnd(): void {
    if (this.#state !== 'ending' || this.#waiting.length > 0) return
    this.#state = 'ended'
    this.#ended()
  }
}
