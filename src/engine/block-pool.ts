/**
 * Divides large buffers (slabs) into blocks of one size, for values that are too large for the record log.
 *
 * Blocks are taken from the first slab that has a free block, so that later slabs empty out and return to their source.
 * A pool is itself a source of buffers: 8 KiB blocks are cut from 64 KiB blocks, which are cut from segments.
 *
 * If the blocks in use were packed tightly, they would fill only the first slabs. A block in any later slab is called
 * surplus, and moving it fills a hole in an earlier slab.
 */

export interface Buffered {
  readonly bytes: Uint8Array
}

/** Source of slabs. `take` returns undefined if there is no memory. */
export interface BufferSource<B extends Buffered> {
  take(): B | undefined
  give(buffer: B): void
}

interface Slab<B extends Buffered> {
  readonly buffer: B
  readonly free: Block<B>[]
  /** The slab's index in the pool's list, or Infinity once the pool no longer allocates from this slab. */
  at: number
}

export interface Block<B extends Buffered> extends Buffered {
  readonly slab: Slab<B>
}

export class BlockPool<B extends Buffered> implements BufferSource<Block<B>> {
  readonly blockBytes: number
  readonly #source: BufferSource<B>
  readonly #slabs: Slab<B>[] = []
  /** The index at which the search for a free block starts. No earlier slab has a free block. */
  #firstFree = 0
  #usedBytes = 0

  constructor(source: BufferSource<B>, blockBytes: number) {
    this.#source = source
    this.blockBytes = blockBytes
  }

  take(): Block<B> | undefined {
    while (this.#firstFree < this.#slabs.length && this.#slabs[this.#firstFree]?.free.length === 0)
      this.#firstFree++
    const slab = this.#slabs[this.#firstFree] ?? this.#addSlab()
    if (slab !== undefined) this.#usedBytes += this.blockBytes
    return slab?.free.pop()
  }

  give(block: Block<B>): void {
    const { slab } = block
    slab.free.push(block)
    this.#usedBytes -= this.blockBytes
    this.#firstFree = Math.min(this.#firstFree, slab.at)
    if (slab.free.length * this.blockBytes < slab.buffer.bytes.length) return
    this.retire(slab)
    this.#source.give(slab.buffer)
  }

  isSurplus({ slab }: Block<B>): boolean {
    return slab.at * slab.buffer.bytes.length >= this.#usedBytes
  }

  /**
   * Copies a block into the first free block, and frees the original.
   * @returns the copy, or the original block if there is no memory
   */
  move(block: Block<B>): Block<B> {
    const copy = this.take()
    if (copy === undefined) return block
    copy.bytes.set(block.bytes)
    this.give(block)
    return copy
  }

  /**
   * Stops allocating from the slab, so that it can be emptied. Compaction then moves the slab's used blocks to other
   * slabs (see `isSurplus`).
   */
  retire(slab: Slab<B>): void {
    if (slab.at === Number.POSITIVE_INFINITY) return
    const last = this.#slabs.pop() as Slab<B>
    if (last !== slab) this.#slabs[slab.at] = last
    last.at = slab.at
    this.#firstFree = Math.min(this.#firstFree, slab.at)
    slab.at = Number.POSITIVE_INFINITY
  }

  #addSlab(): Slab<B> | undefined {
    const buffer = this.#source.take()
    if (buffer === undefined) return undefined
    const slab: Slab<B> = { buffer, free: [], at: this.#slabs.length }
    for (let start = buffer.bytes.length - this.blockBytes; start >= 0; start -= this.blockBytes) {
      slab.free.push({ bytes: buffer.bytes.subarray(start, start + this.blockBytes), slab })
    }
    this.#slabs.push(slab)
    return slab
  }
}
