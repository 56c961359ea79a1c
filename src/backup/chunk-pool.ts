/**
 * Reuses the buffers in which a node passes a backup to its store. With a new buffer for each chunk, those that wait
 * for the store would reach V8's old generation, and cause a full garbage collection every few seconds.
 *
 * A buffer is allocated only if none is free or to replace a smaller one, so the pool never has more buffers than were
 * in use at one time.
 */

/** Sizes are rounded up to a multiple of this, so that a buffer also fits a slightly longer chunk. */
const SIZE_STEP_BYTES = 64 * 1024

export class ChunkPool {
  readonly #free: ArrayBufferLike[] = []

  /** Returns a chunk with arbitrary content. */
  take(bytes: number): Buffer {
    let memory = this.#free.pop()
    if (memory === undefined || memory.byteLength < bytes)
      memory = Buffer.allocUnsafeSlow(Math.ceil(bytes / SIZE_STEP_BYTES) * SIZE_STEP_BYTES).buffer
    return Buffer.from(memory, 0, bytes)
  }

  /** @param chunk a result of `take` that nobody reads any more */
  release(chunk: Uint8Array): void {
    this.#free.push(chunk.buffer)
  }
}
