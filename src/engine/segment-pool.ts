/**
 * Allocates the engine's memory in buffers of one size, and reuses them.
 *
 * A new buffer costs page faults, and in an embedded node a dropped one keeps its pages until a garbage collection.
 * Therefore returned segments are kept (a share of those in use) and reused, for
 * the record log and for the blocks of large values alike. Kept segments count as held, but are released at once when
 * that keeps the account from being full.
 *
 * Large values return many segments at once: one is overwritten, the next is written. All of these are kept, up to
 * TURNOVER_BYTES_MAX, as long as they are reused. New ones would cost page faults for every byte, and V8 would begin a
 * collection of the whole heap for each such value. Segments that were idle for a whole window of trims are released.
 *
 * `take` returns undefined, and changes nothing, if the memory account has no room for one more segment.
 */

import { CacheError } from '../kernel/errors.ts'
import type { MemoryAccount } from '../kernel/memory-account.ts'

/** One buffer, as bytes and as 32-bit words. */
export interface Segment {
  readonly bytes: Uint8Array
  readonly words: Uint32Array
}

/** Idle segments kept: at least this many, or this share of those in use. */
const IDLE_MIN = 4
const IDLE_SHARE = 1 / 8
/** Idle segments kept while the account is near its limit: enough for compaction. */
const IDLE_UNDER_PRESSURE = 2
/** Limit of the segments kept for large values: four of the largest values that the default limit allows. */
const TURNOVER_BYTES_MAX = 64 * 1024 * 1024
/** Calls of `trim` in a window: 2 s of maintenance. */
const WINDOW_TRIMS = 40

export class SegmentPool {
  readonly segmentBytes: number
  readonly memory: MemoryAccount
  readonly #idle: Segment[] = []
  #inUse = 0
  /** Idle segments kept because large values may need them again. */
  #turnover = 0
  /** Fewest idle segments since the window began, and the number of trims since then. */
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

  /** Whether there is no memory to spare for one more segment, even with the idle ones. */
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

  /** `give` for a segment of large values. */
  giveTurnover(segment: Segment): void {
    const max = Math.floor(TURNOVER_BYTES_MAX / this.segmentBytes)
    this.#turnover = Math.min(max, Math.max(this.#turnover, this.#idle.length + 1))
    this.give(segment)
  }

  /** Releases idle segments that are not worth keeping. To be called at every maintenance. */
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
    // A full cache stays at its watermark. What it gave up there, it would soon allocate again.
    const nearLimitBytes = (memory.highBytes + memory.fullBytes) / 2
    while (
      this.#idle.length >
      (memory.busyBytes > nearLimitBytes || memory.isTight(0) ? IDLE_UNDER_PRESSURE : keep)
    )
      this.#freeOne()
    memory.makeRoom(1)
  }

  /** Keeps some segments if all would not be enough: an account that stays full has no others for new records. */
  #release(bytes: number): void {
    const remaining = this.#idle.length - Math.ceil(bytes / this.segmentBytes)
    while (this.#idle.length > (remaining < 0 ? IDLE_UNDER_PRESSURE : remaining)) this.#freeOne()
  }

  /** The cast is safe, because callers have checked that a segment is idle. */
  #freeOne(): void {
    this.memory.allocator.free((this.#idle.pop() as Segment).bytes)
    this.#fewestIdle = Math.min(this.#fewestIdle, this.#idle.length)
    this.memory.add('engine', -this.segmentBytes)
  }
}

export function memoryFull(memory: MemoryAccount): CacheError {
  return new CacheError(
    'OVERLOADED',
    `the node holds ${memory.totalBytes} of ${memory.limitBytes} bytes; nothing was stored. ` +
      'Try again later; if it lasts, make regions smaller, raise the memory limit, or add nodes',
  )
}

/** Charges `bytes` for columns and tables to the account. @throws CacheError OVERLOADED if there is no room */
export function chargeMemory(memory: MemoryAccount, bytes: number): void {
  if (!memory.makeRoom(bytes)) throw memoryFull(memory)
  memory.add('engine', bytes)
}
