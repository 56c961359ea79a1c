/**
 * Copies values and frames of some kilobytes and more into reusable buffers.
 *
 * The application may change a value as soon as `set` has returned, so it is copied once. A fresh buffer costs a page
 * fault for every 4 KiB (8 ms instead of 1 for 16 MiB), and V8 collects the whole heap after every few such buffers.
 * Therefore up to FREE_BYTES_MAX of buffers are kept for reuse, and released after a time without copies.
 *
 * Copies are reference-counted: the call holds one reference, and so does each chunk not yet sent. A buffer whose last
 * reference is never released leaves the pool and is garbage-collected.
 */

import type { Scheduler, Timer } from '../../kernel/scheduler.ts'

/** The limit fits four values of the default maximum size, because four uploads to a node run at a time. */
const FREE_BYTES_MAX = 64 * 1024 * 1024
/** Smaller copies bypass the pool, because a slice of an existing shared buffer is cheaper for them. */
export const POOLED_BYTES_MIN: number = 4 * 1024
const CLEAR_AFTER_IDLE_MS = 2_000

export class CopyPool {
  readonly #scheduler: Scheduler
  readonly #freeBytesMax: number
  /** The unused buffers by their size, which is a power of two. */
  readonly #free = new Map<number, Uint8Array[]>()
  #freeBytes = 0
  #timer: Timer | undefined
  #isIdle = false
  #closed = false

  constructor(scheduler: Scheduler, freeBytesMax: number = FREE_BYTES_MAX) {
    this.#freeBytesMax = freeBytesMax
    this.#scheduler = scheduler
  }

  /** Bytes of unused buffers in the pool. */
  get freeBytes(): number {
    return this.#freeBytes
  }

  /** Copies `bytes`, which must not be empty. The copy starts with one reference. */
  copy(bytes: Uint8Array): PooledCopy {
    const buffer = this.#take(bytes.length)
    const copy = buffer.subarray(0, bytes.length)
    copy.set(bytes)
    return new PooledCopy(copy, () => this.#recycle(buffer))
  }

  close(): void {
    this.#closed = true
    this.#clear()
  }

  #take(length: number): Uint8Array {
    this.#isIdle = false
    const size = 2 ** (32 - Math.clz32(length - 1))
    const buffer = this.#free.get(size)?.pop()
    if (buffer === undefined) return new Uint8Array(Buffer.allocUnsafeSlow(size).buffer)
    this.#freeBytes -= size
    return buffer
  }

  #recycle(buffer: Uint8Array): void {
    if (this.#closed || this.#freeBytes + buffer.length > this.#freeBytesMax) return
    const sameSizeBuffers = this.#free.get(buffer.length)
    if (sameSizeBuffers === undefined) this.#free.set(buffer.length, [buffer])
    else sameSizeBuffers.push(buffer)
    this.#freeBytes += buffer.length
    if (this.#timer === undefined) this.#clearWhenIdle()
  }

  #clearWhenIdle(): void {
    this.#isIdle = true
    this.#timer = this.#scheduler.after(CLEAR_AFTER_IDLE_MS, () => {
      if (this.#isIdle) this.#clear()
      else this.#clearWhenIdle()
    })
  }

  #clear(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#free.clear()
    this.#freeBytes = 0
  }
}

export class PooledCopy {
  readonly bytes: Uint8Array
  readonly #free: () => void
  #references = 1

  constructor(bytes: Uint8Array, free: () => void) {
    this.bytes = bytes
    this.#free = free
  }

  get isReleased(): boolean {
    return this.#references === 0
  }

  retain(): void {
    this.#references++
  }

  release(): void {
    if (--this.#references === 0) this.#free()
  }
}
