/**
 * A buffer of this node's newest log records, of all partitions, in the order in which they were appended. Each peer's
 * sender has a cursor into the buffer, so no record is queued per peer, and a replica that was disconnected can catch
 * up from here. Followers buffer records too, because any follower may become primary and have to send them.
 *
 * The effects (the encoded results of writes) are stored in a ring of bytes. Typed arrays hold each record's place in
 * the ring, its partition, its sequence and the partition's next record. Records are numbered from 0.
 *
 * Invariants:
 * - The kept records of a partition are the newest of its log, without a gap.
 * - Bytes in the ring plus those of pinned large values never exceed `bytesMax`, except for a single larger record.
 *
 * The backlog is limited by bytes and by records. Each record is reported before it is overwritten, so that a replica
 * that still lacks it can be marked as lagging.
 *
 * Effects are copied into the ring, instead of pinning the engine's segments that hold the same values:
 * - A pinned segment cannot be compacted or freed, and also holds live entries. The backlog could pin several times its
 *   own size, and a node that runs out of memory could not free that.
 * - An effect also has an operation id, an outcome and an absolute expiry. Deletes and clears have no record in a
 *   segment.
 * - The bytes were just written, so they are in the processor's cache. Frames for peers are copied from the ring, so
 *   the engine can move entries freely.
 *
 * Large values are pinned, because their blocks are immutable and have reference counts. The memory account includes
 * the backlog exactly.
 */

import { copyBytes } from '../../../engine/record.ts'
import type { ByteWriter } from '../../../kernel/bytes.ts'
import { type BufferAllocator, HEAP_ALLOCATOR } from '../../../kernel/memory/process-memory.ts'
import { unboxed } from '../../../kernel/small-integer.ts'
import { brokenInvariant } from '../invariant.ts'

/** Memory that a record keeps alive outside the ring: the blocks of a large value. */
export interface PinnedValue {
  readonly byteLength: number
  release(): void
}

export const NO_RECORD = -1

const CHUNK_BYTES = 1024 * 1024
/** Smaller columns take about a MiB, which is not worth returning. */
const SHRINK_FROM_SLOTS = 32_768
const SPARE_CHUNKS_MAX = 2

export class Backlog {
  readonly bytesMax: number
  readonly #recordsMax: number
  readonly #onDropped: (record: number) => void
  readonly #onMemoryChange: (delta: number) => void
  readonly #allocator: BufferAllocator
  /** The chunks of the ring. A record never spans chunks; a record above CHUNK_BYTES gets a chunk of its own. */
  readonly #chunks: (Uint8Array | undefined)[] = []
  readonly #spareChunks: Uint8Array[] = []
  #firstChunkNumber = 0
  #newestChunkUsedBytes = CHUNK_BYTES
  /** The arrays below are columns with one slot per record. A record's slot is `record & #mask`. */
  #mask = 1023
  #chunkNumber: Float64Array = new Float64Array(1024)
  #offset: Uint32Array = new Uint32Array(1024)
  #length: Uint32Array = new Uint32Array(1024)
  #partition: Int32Array = new Int32Array(1024)
  #epoch: Uint32Array = new Uint32Array(1024)
  #sequence: Float64Array = new Float64Array(1024)
  #next: Float64Array = new Float64Array(1024)
  readonly #pinned = new Map<number, PinnedValue>()
  #heldBytes = 0
  /** The bytes of the kept effects, without pinned values. */
  ringBytes = 0
  /** The number of the oldest record that is still held. */
  first = 0
  /** Number of the next record. */
  end = 0

  /**
   * @param onDropped called for each record before it is overwritten, while it can still be read
   * @param onMemoryChange called with each change of the memory held
   */
  constructor(
    bytesMax: number,
    onDropped: (record: number) => void,
    onMemoryChange: (delta: number) => void,
    recordsMax = 262_144,
    allocator: BufferAllocator = HEAP_ALLOCATOR,
  ) {
    this.#allocator = allocator
    this.bytesMax = bytesMax
    this.#onDropped = onDropped
    this.#onMemoryChange = onMemoryChange
    this.#recordsMax = recordsMax
  }

  /** Bytes of the ring and of its spare chunks, for tests. */
  get allocatedBytes(): number {
    return [...this.#chunks, ...this.#spareChunks].reduce((sum, chunk) => sum + (chunk?.length ?? 0), 0)
  }

  /** Bytes of kept effects and pinned values. */
  get heldBytes(): number {
    return this.#heldBytes
  }

  /**
   * Appends the effect in `effect[start..start + effectBytes)` and returns its record's number. `previous` is the
   * partition's newest record, or NO_RECORD.
   */
  append(
    partition: number,
    epoch: number,
    sequence: number,
    effect: Uint8Array,
    effectBytes: number,
    previous: number,
    pinned: PinnedValue | undefined,
    start = 0,
  ): number {
    if (previous >= this.first && this.next(previous) !== NO_RECORD)
      throw brokenInvariant('a record of the backlog got a second successor', partition)
    const bytes = effectBytes + (pinned?.byteLength ?? 0)
    while (this.first < this.end && (this.#heldBytes + bytes > this.bytesMax || this.#isAtRecordLimit()))
      this.dropOldest()
    if (this.end - this.first > this.#mask) this.#resizeColumns(2 * (this.#mask + 1))
    else if (this.#mask > SHRINK_FROM_SLOTS && 3 * (this.end - this.first) < this.#mask)
      this.#resizeColumns((this.#mask + 1) / 2)
    const record = this.end++
    const slot = record & this.#mask
    const target = this.#reserveSpace(effectBytes, slot)
    copyBytes(effect, start, start + effectBytes, target, this.#offset[slot] as number)
    this.#length[slot] = effectBytes
    this.#partition[slot] = partition
    this.#epoch[slot] = epoch
    this.#sequence[slot] = sequence
    this.#next[slot] = NO_RECORD
    if (previous >= this.first) this.#next[previous & this.#mask] = record
    if (pinned !== undefined) this.#pinned.set(record, pinned)
    this.#heldBytes += bytes
    this.ringBytes += effectBytes
    return record
  }

  partition(record: number): number {
    return this.#partition[record & this.#mask] as number
  }
  epoch(record: number): number {
    return this.#epoch[record & this.#mask] as number
  }
  sequence(record: number): number {
    return unboxed(this.#sequence[record & this.#mask] as number)
  }
  effectBytes(record: number): number {
    return this.#length[record & this.#mask] as number
  }
  /** The partition's next record, or NO_RECORD. */
  next(record: number): number {
    return unboxed(this.#next[record & this.#mask] as number)
  }
  pinned(record: number): PinnedValue | undefined {
    return this.#pinned.get(record)
  }

  /**
   * Overwrites the last four bytes of the record's effect. They hold the id under which its large value is staged (sent
   * separately), and that id differs between nodes.
   */
  setStageId(record: number, stageId: number): void {
    const slot = record & this.#mask
    const chunk = this.#chunks[(this.#chunkNumber[slot] as number) - this.#firstChunkNumber]
    if (chunk === undefined) return
    const at = (this.#offset[slot] as number) + (this.#length[slot] as number) - 4
    for (let i = 0; i < 4; i++) chunk[at + i] = stageId >>> (8 * i)
  }

  /** Appends the record's effect to `w`. */
  copyEffect(record: number, w: ByteWriter): void {
    const slot = record & this.#mask
    const start = this.#offset[slot] as number
    const chunk = this.#chunks[(this.#chunkNumber[slot] as number) - this.#firstChunkNumber]
    if (chunk !== undefined) w.raw(chunk, start, start + (this.#length[slot] as number))
  }

  /** The record's effect, valid until the next `append`. */
  view(record: number): Uint8Array {
    const slot = record & this.#mask
    const start = this.#offset[slot] as number
    return this.#chunkOf(slot).subarray(start, start + (this.#length[slot] as number))
  }

  firstByte(record: number): number {
    const slot = record & this.#mask
    return this.#chunkOf(slot)[this.#offset[slot] as number] as number
  }

  /** Drops the oldest record. The backlog must not be empty. */
  dropOldest(): void {
    const record = this.first
    const slot = record & this.#mask
    this.#onDropped(record)
    const pinned = this.#pinned.size === 0 ? undefined : this.#pinned.get(record)
    if (pinned !== undefined) {
      this.#pinned.delete(record)
      this.#heldBytes -= pinned.byteLength
      pinned.release()
    }
    this.#heldBytes -= this.#length[slot] as number
    this.ringBytes -= this.#length[slot] as number
    this.first = record + 1
    if (this.first === this.end && this.#heldBytes !== 0)
      throw brokenInvariant(`an empty backlog counts ${this.#heldBytes} bytes`)
    // Chunks before that of the oldest record are free.
    const oldestChunk =
      this.first < this.end ? (this.#chunkNumber[this.first & this.#mask] as number) : this.#newestChunk()
    while (this.#firstChunkNumber < oldestChunk) {
      const chunk = this.#chunks.shift()
      this.#firstChunkNumber++
      if (chunk === undefined) continue
      if (chunk.length === CHUNK_BYTES && this.#spareChunks.length < SPARE_CHUNKS_MAX)
        this.#spareChunks.push(chunk)
      else this.#free(chunk)
    }
  }

  /** Releases all memory. */
  close(): void {
    while (this.first < this.end) this.dropOldest()
    this.#onMemoryChange(-CHUNK_BYTES * this.#spareChunks.length)
    this.#spareChunks.length = 0
    for (const chunk of this.#chunks) if (chunk !== undefined) this.#onMemoryChange(-chunk.length)
    this.#chunks.length = 0
    this.#newestChunkUsedBytes = CHUNK_BYTES
  }

  /** The cast is safe, because a chunk is freed only after all its records were dropped. */
  #chunkOf(slot: number): Uint8Array {
    return this.#chunks[(this.#chunkNumber[slot] as number) - this.#firstChunkNumber] as Uint8Array
  }

  #isAtRecordLimit(): boolean {
    return this.end - this.first >= this.#recordsMax
  }

  #newestChunk(): number {
    return this.#firstChunkNumber + this.#chunks.length - 1
  }

  /** Finds room for `bytes`, stores chunk and offset in the slot's columns, and returns the chunk. */
  #reserveSpace(bytes: number, slot: number): Uint8Array {
    if (
      this.#chunks.length === 0 ||
      this.#newestChunkUsedBytes + bytes > (this.#chunks.at(-1)?.length ?? 0)
    ) {
      const chunk =
        (bytes <= CHUNK_BYTES ? this.#spareChunks.pop() : undefined) ??
        this.#allocate(Math.max(bytes, CHUNK_BYTES))
      this.#chunks.push(chunk)
      this.#newestChunkUsedBytes = 0
    }
    this.#chunkNumber[slot] = this.#newestChunk()
    this.#offset[slot] = this.#newestChunkUsedBytes
    this.#newestChunkUsedBytes += bytes
    return this.#chunks.at(-1) as Uint8Array
  }

  #allocate(bytes: number): Uint8Array {
    this.#onMemoryChange(bytes)
    return this.#allocator.allocate(bytes)
  }

  #free(chunk: Uint8Array): void {
    this.#allocator.free(chunk)
    this.#onMemoryChange(-chunk.length)
  }

  #resizeColumns(slots: number): void {
    this.#chunkNumber = this.#copyColumn(this.#chunkNumber, new Float64Array(slots))
    this.#offset = this.#copyColumn(this.#offset, new Uint32Array(slots))
    this.#length = this.#copyColumn(this.#length, new Uint32Array(slots))
    this.#partition = this.#copyColumn(this.#partition, new Int32Array(slots))
    this.#epoch = this.#copyColumn(this.#epoch, new Uint32Array(slots))
    this.#sequence = this.#copyColumn(this.#sequence, new Float64Array(slots))
    this.#next = this.#copyColumn(this.#next, new Float64Array(slots))
    this.#mask = slots - 1
  }

  /** Copies the slots of the kept records, in runs that end where either column wraps around. */
  #copyColumn<Column extends Float64Array | Uint32Array | Int32Array>(
    source: Column,
    target: Column,
  ): Column {
    for (let record = this.first; record < this.end;) {
      const [from, to] = [record % source.length, record % target.length]
      const count = Math.min(this.end - record, source.length - from, target.length - to)
      target.set(source.subarray(from, from + count), to)
      record += count
    }
    return target
  }
}
