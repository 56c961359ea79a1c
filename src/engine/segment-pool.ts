/**
 * Allocates the engine's memory in buffers of one size (segments), and reuses them.
 *
 * A new buffer costs page faults, and in an embedded node a dropped buffer keeps its pages until the next garbage
 * collection. The pool therefore keeps returned segments, up to a fraction of the segments in use, and reuses them both
 * for the record log and for large values. Idle segments count towards the memory account, but are released immediately
 * if that keeps the account from becoming full.
 *
 * Overwriting a large value returns many segments at once, and the next large value needs them again. The pool keeps
 * all of these segments, up to TURNOVER_BYTES_MAX, as long as they are reused. New segments would cost page faults for
 * the whole value, and V8 would start a full garbage collection for each such value. Segments that stay idle for
 * `WINDOW_TRIMS` calls of `trim` are released.
 *
 * `take` returns undefined, and changes nothing, if the memory account has no room for another segment.
 */

import { CacheError } from '../kernel/errors.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'

/** One buffer, as bytes and as 32-bit words. */
export interface Segment {
  readonly bytes: Uint8Array
  readonly words: Uint32Array
}

/** The pool keeps up to `IDLE_MIN` idle segments, or `IDLE_SHARE` of the segments in use if that is more. */
const IDLE_MIN = 4
const IDLE_SHARE = 1 / 8
/** The number of idle segments to keep while memory is near its limit. Compaction needs no more than this number. */
const IDLE_UNDER_PRESSURE = 2
/** The limit on idle memory kept for large values. It fits four values of the default maximum size. */
const TURNOVER_BYTES_MAX = 64 * 1024 * 1024
/** The pool measures how many segments stay idle during a window of this many `trim` calls (about 2 s). */
const WINDOW_TRIMS = 40

export class SegmentPool {
  readonly segmentBytes: number
  readonly memory: MemoryAccount
  readonly #idle: Segment[] = []
  #inUse = 0
  /** The number of idle segments to keep because large values may need them again. */
  #turnover = 0
  /**
   * The lowest number of idle segments in the current measuring window. A window lasts for `WINDOW_TRIMS` calls of
   * `trim`, and `#trims` counts those calls.
   */
  #fewestIdle = 0
  #trims = 0

  constructor(memory: MemoryAccount, segmentBytes: number) {
    this.memory = memory
    this.segmentBytes = segmentBytes
    memory.onShortage((bytes) => this.#release(bytes))
  }

  get idleCount(): number {
    return this.#idle.length
  }

  /** Whether memory is too short for another segment, even counting the idle segments as free. */
  get isExhausted(): boolean {
    return this.memory.isTight((1 - this.#idle.length) * this.segmentBytes)
  }

  take(): Segment | undefined {
    let segment = this.#idle.pop()
    this.#fewestIdle = Math.min(this.#fewestIdle, this.#idle.length)
    if (segment === undefined) {
      if (!this.memory.makeRoom(this.segmentBytes)) return undefined
      const bytes = this.memory.allocator.allocate(this.segmentBytes)
      segment = { bytes, words: new Uint32Array(bytes.buffer) }
      this.memory.add('engine', this.segmentBytes)
    }
    this.#inUse++
    return segment
  }

  give(segment: Segment): void {
    this.#inUse--
    this.#idle.push(segment)
    this.#drop()
  }

  /**
   * Takes back a segment that held large values. The pool also raises its limit on idle segments, so that the next
   * large value can reuse the segment.
   */
  giveTurnover(segment: Segment): void {
    const max = Math.floor(TURNOVER_BYTES_MAX / this.segmentBytes)
    this.#turnover = Math.min(max, Math.max(this.#turnover, this.#idle.length + 1))
    this.give(segment)
  }

  /** Releases idle segments that are not worth keeping. Call this method in every maintenance cycle. */
  trim(): void {
    if (++this.#trims >= WINDOW_TRIMS) {
      this.#turnover = Math.max(0, this.#turnover - this.#fewestIdle)
      this.#trims = 0
      this.#fewestIdle = this.#idle.length
    }
    this.#drop()
  }

  /** Releases all idle segments. */
  releaseIdle(): void {
    this.#release(this.#idle.length * this.segmentBytes)
  }

  #drop(): void {
    const { memory } = this
    const keep = Math.max(IDLE_MIN, Math.floor(this.#inUse * IDLE_SHARE), this.#turnover)
    // Shrink the pool only when memory use is well above `highBytes`. A full cache normally runs at `highBytes`, so
    // segments released at that level would soon have to be allocated again.
    const nearLimitBytes = (memory.highBytes + memory.fullBytes) / 2
    while (
      this.#idle.length >
      (memory.busyBytes > nearLimitBytes || memory.isTight(0) ? IDLE_UNDER_PRESSURE : keep)
    )
      this.#freeOne()
    memory.makeRoom(1)
  }

  /**
   * Releases idle segments to free `bytes` bytes. If releasing all of them would not free enough, the pool keeps a few.
   * Memory stays full in that case, so the node could not allocate another segment for new records.
   */
  #release(bytes: number): void {
    const remaining = this.#idle.length - Math.ceil(bytes / this.segmentBytes)
    while (this.#idle.length > (remaining < 0 ? IDLE_UNDER_PRESSURE : remaining)) this.#freeOne()
  }

  /** Frees one idle segment. The caller must have checked that such a segment exists. */
  #freeOne(): void {
    this.memory.allocator.free((this.#idle.pop() as Segment).bytes)
    this.#fewestIdle = Math.min(this.#fewestIdle, this.#idle.length)
    this.memory.add('engine', -this.segmentBytes)
  }
}

/** Counts a refused allocation, and returns its error. */
export function memoryFull(memory: MemoryAccount): CacheError {
  memory.refusalCount++
  return new CacheError(
    'OVERLOADED',
    `the node holds ${memory.totalBytes} of ${memory.limitBytes} bytes; nothing was stored. ` +
      'Try again later; if it lasts, make regions smaller, raise the memory limit, or add nodes',
  )
}

/**
 * Charges `bytes` to the memory account, for the engine's internal tables and their column arrays.
 * @throws CacheError OVERLOADED if there is no room
 */
export function chargeMemory(memory: MemoryAccount, bytes: number): void {
  if (!memory.makeRoom(bytes)) throw memoryFull(memory)
  memory.add('engine', bytes)
}
