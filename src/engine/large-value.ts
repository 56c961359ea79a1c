/**
 * Stores values that are too large for a log record in pooled blocks of 64 KiB. The remainder of a value uses blocks of
 * 8 KiB, so that little memory is wasted. All blocks are allocated when the value is created, so a value that does not
 * fit is refused before its first byte is written.
 *
 * Values are reference-counted: the creator, each entry and each reader that retains the value hold one reference. The
 * blocks are freed with the last reference, so a download can continue after the entry is overwritten or removed.
 * Compaction moves a value's blocks only if its entry holds the sole reference, so blocks never move under a reader's
 * view.
 */

import type { ByteWriter } from '../kernel/bytes.ts'
import { type Block, BlockPool, type Buffered } from './block-pool.ts'
import { invariant } from './invariant.ts'
import { memoryFull, type Segment, type SegmentPool } from './segment-pool.ts'

/** Values above this many bytes are stored as large values. */
export const INLINE_VALUE_BYTES_MAX: number = 64 * 1024

const BLOCK_SHIFT = 16
const BLOCK_BYTES = 1 << BLOCK_SHIFT
const TAIL_SHIFT = 13
const TAIL_BYTES = 1 << TAIL_SHIFT
/**
 * Compaction begins when the free blocks exceed this fraction of the memory limit. If no further segment can be
 * allocated, compaction begins as soon as they exceed one segment.
 */
const FREE_SHARE_MAX = 1 / 32
/** Examining one block counts as this many bytes towards the work limit of a compaction step. */
const VISIT_BYTES = 64
const PAGE_BYTES = 4096

type FullBlock = Block<Segment>
type TailBlock = Block<FullBlock>

/** The blocks of all large values of a node. */
export class LargeValues {
  readonly #pool: SegmentPool
  readonly #full: BlockPool<Segment>
  readonly #tails: BlockPool<FullBlock>
  /** The large values that entries refer to. An entry's record holds the position of its value in this array. */
  readonly #stored: (LargeValue | undefined)[] = []
  readonly #freePositions: number[] = []
  /** The values that no entry has stored yet. */
  readonly #incoming = new Set<LargeValue>()
  #heldBytes = 0
  #segments = 0
  /** The position of the next value that compaction visits, or 0 if no compaction is running. */
  #cursor = 0

  constructor(pool: SegmentPool) {
    this.#pool = pool
    const source = {
      take: (): Segment | undefined => {
        const segment = pool.take()
        if (segment === undefined) return undefined
        this.#segments++
        if (2 * pool.memory.totalBytes > pool.memory.limitBytes) makeResident(segment)
        return segment
      },
      give: (segment: Segment): void => {
        this.#segments--
        pool.giveTurnover(segment)
      },
    }
    this.#full = new BlockPool(source, BLOCK_BYTES)
    this.#tails = new BlockPool(this.#full, TAIL_BYTES)
  }

  /** Bytes of allocated blocks. */
  get heldBytes(): number {
    return this.#heldBytes
  }

  /** Bytes of free blocks. */
  get reusableBytes(): number {
    return this.#segments * this.#pool.segmentBytes - this.#heldBytes
  }

  /**
   * Registers the value for an entry, taking over one reference. Returns the position to store in the entry's record.
   */
  store(value: LargeValue): number {
    const position = this.#freePositions.pop() ?? this.#stored.length
    this.#stored[position] = value
    this.#endIncoming(value)
    return position
  }

  at(position: number): LargeValue {
    return this.#stored[position] as LargeValue
  }

  release(position: number): void {
    this.at(position).release()
    this.#stored[position] = undefined
    this.#freePositions.push(position)
  }

  /**
   * Runs one bounded step of compaction, which packs the blocks in use so that empty segments can return to the pool. A
   * complete compaction copies roughly the total size of the free blocks.
   * @returns whether work remains
   */
  compact(bytesMax: number): boolean {
    const stored = this.#stored
    const { segmentBytes, memory, isExhausted } = this.#pool
    const freeBytesMax = isExhausted
      ? segmentBytes
      : Math.max(2 * segmentBytes, memory.limitBytes * FREE_SHARE_MAX)
    if (this.#cursor === 0 && this.reusableBytes <= freeBytesMax) return false
    for (let done = 0; done < bytesMax && this.#cursor < stored.length;)
      done += stored[this.#cursor++]?.compact(this.#full, this.#tails) ?? VISIT_BYTES
    if (this.#cursor >= stored.length) this.#cursor = 0
    return this.#cursor > 0
  }

  /**
   * Allocates all blocks for a value of `totalBytes` bytes.
   * @throws CacheError OVERLOADED if there is not enough memory, in which case no block stays allocated
   */
  create(totalBytes: number): LargeValue {
    const full: FullBlock[] = []
    const tail: TailBlock[] = []
    const value = new LargeValue(totalBytes, full, tail, () => {
      this.#endIncoming(value)
      this.#free(full, tail)
    })
    let rest = totalBytes
    // Allocate 64 KiB blocks until the rest of the value fits into at most seven 8 KiB blocks.
    while (rest > BLOCK_BYTES - TAIL_BYTES) {
      const block = this.#full.take()
      if (block === undefined) throw this.#refuse(full, tail)
      full.push(block)
      rest -= BLOCK_BYTES
    }
    while (rest > 0) {
      const block = this.#tails.take()
      if (block === undefined) throw this.#refuse(full, tail)
      tail.push(block)
      rest -= TAIL_BYTES
    }
    this.#heldBytes += full.length * BLOCK_BYTES + tail.length * TAIL_BYTES
    this.#incoming.add(value)
    this.#pool.memory.incomingBytes += value.heldBytes
    return value
  }

  #endIncoming(value: LargeValue): void {
    if (this.#incoming.delete(value)) this.#pool.memory.incomingBytes -= value.heldBytes
  }

  #refuse(full: FullBlock[], tail: TailBlock[]): Error {
    this.#heldBytes += full.length * BLOCK_BYTES + tail.length * TAIL_BYTES
    this.#free(full, tail)
    return memoryFull(this.#pool.memory)
  }

  #free(full: FullBlock[], tail: TailBlock[]): void {
    this.#heldBytes -= full.length * BLOCK_BYTES + tail.length * TAIL_BYTES
    for (const block of full) this.#full.give(block)
    for (const block of tail) this.#tails.give(block)
    full.length = 0
    tail.length = 0
  }
}

export class LargeValue {
  readonly totalBytes: number
  /** Allocated bytes, including the unused end of the last block. */
  readonly heldBytes: number
  readonly #full: FullBlock[]
  readonly #tail: TailBlock[]
  readonly #free: () => void
  #length = 0
  #references = 1

  constructor(totalBytes: number, full: FullBlock[], tail: TailBlock[], free: () => void) {
    this.totalBytes = totalBytes
    const rest = totalBytes & (BLOCK_BYTES - 1)
    this.heldBytes = totalBytes - rest + ((rest + TAIL_BYTES - 1) & ~(TAIL_BYTES - 1))
    this.#full = full
    this.#tail = tail
    this.#free = free
  }

  /** Bytes appended so far. */
  get length(): number {
    return this.#length
  }

  get references(): number {
    return this.#references
  }

  get complete(): boolean {
    return this.#length === this.totalBytes
  }

  /** Appends `bytes[start..end)` to the value. The resulting length must not exceed `totalBytes`. */
  append(bytes: Uint8Array, start = 0, end: number = bytes.length): void {
    invariant(this.#references > 0, 'append to a released large value')
    invariant(this.#length + end - start <= this.totalBytes, 'append beyond the end of a large value')
    for (let at = start; at < end;) {
      const count = Math.min(end - at, this.contiguousBytes(this.#length))
      this.#place(this.#length, count).set(bytes.subarray(at, at + count))
      this.#length += count
      at += count
    }
  }

  /**
   * Moves the value's blocks out of the slabs that compaction is emptying. A value with more than one reference is
   * skipped, because a reader may hold a view of its blocks. Returns the work done, in bytes.
   */
  compact(full: BlockPool<Segment>, tails: BlockPool<FullBlock>): number {
    if (this.#references > 1) return VISIT_BYTES
    for (const { slab } of this.#tail) if (full.isSurplus(slab.buffer)) tails.retire(slab)
    return moveSurplus(this.#full, full) + moveSurplus(this.#tail, tails)
  }

  /** Adds a reference, which the caller must later drop with `release`. */
  retain(): this {
    invariant(this.#references > 0, 'retain of a released large value')
    this.#references++
    return this
  }

  release(): void {
    invariant(this.#references > 0, 'a large value released too often')
    if (--this.#references === 0) this.#free()
  }

  /** Returns the number of bytes that are stored contiguously from `offset` on, or 0 at the end of the value. */
  contiguousBytes(offset: number): number {
    const block = offset >>> BLOCK_SHIFT < this.#full.length ? BLOCK_BYTES : TAIL_BYTES
    return Math.min(this.totalBytes - offset, block - (offset & (block - 1)))
  }

  /**
   * Returns the bytes [offset, offset + count) as a view if they are contiguous, and otherwise as a copy. The bytes
   * must have been appended already. A view is valid while the caller holds a reference.
   */
  view(offset: number, count: number): Uint8Array {
    invariant(this.#references > 0, 'view of a released large value')
    invariant(
      offset >= 0 && count >= 0 && offset + count <= this.#length,
      'view beyond the end of a large value',
    )
    if (count <= this.contiguousBytes(offset)) return this.#place(offset, count)
    const copy = new Uint8Array(count)
    for (let done = 0; done < count;) {
      const piece = Math.min(count - done, this.contiguousBytes(offset + done))
      copy.set(this.#place(offset + done, piece), done)
      done += piece
    }
    return copy
  }

  /** The appended bytes [offset, offset + count), as views that are valid while a reference is held. */
  views(offset: number, count: number): Uint8Array[] {
    const views: Uint8Array[] = []
    for (let done = 0; done < count;) {
      const piece = Math.min(count - done, this.contiguousBytes(offset + done))
      views.push(this.view(offset + done, piece))
      done += piece
    }
    return views
  }

  /** Appends the value's bytes to `writer`. */
  copy(writer: ByteWriter): void {
    writer.reserve(this.#length)
    for (let done = 0; done < this.#length;) {
      const piece = Math.min(this.#length - done, this.contiguousBytes(done))
      writer.raw(this.#place(done, piece))
      done += piece
    }
  }

  equals(bytes: Uint8Array, start: number, end: number): boolean {
    if (end - start !== this.#length) return false
    for (let offset = 0; offset < this.#length;) {
      const piece = this.#place(offset, this.contiguousBytes(offset))
      for (let i = 0; i < piece.length; i++) if (piece[i] !== bytes[start + offset + i]) return false
      offset += piece.length
    }
    return true
  }

  #place(offset: number, count: number): Uint8Array {
    if (count === 0) return new Uint8Array(0)
    const index = offset >>> BLOCK_SHIFT
    const inTail = offset - (this.#full.length << BLOCK_SHIFT)
    const block = index < this.#full.length ? this.#full[index] : this.#tail[inTail >>> TAIL_SHIFT]
    invariant(block !== undefined, 'use of a released large value')
    const at = offset & (block.bytes.length - 1)
    return block.bytes.subarray(at, at + count)
  }
}

/**
 * Writes to each memory page of the segment, so that the kernel counts the segment as resident at once. Otherwise
 * memory that is reserved for a value still being received would be measured as free.
 */
function makeResident({ bytes }: Segment): void {
  for (let at = 0; at < bytes.length; at += PAGE_BYTES) bytes[at] = 0
}

function moveSurplus<B extends Buffered>(blocks: Block<B>[], pool: BlockPool<B>): number {
  let bytes = VISIT_BYTES * blocks.length
  for (const [i, block] of blocks.entries()) {
    if (!pool.isSurplus(block)) continue
    blocks[i] = pool.move(block)
    bytes += pool.blockBytes
  }
  return bytes
}
