/**
 * Tracks a node's memory by purpose, against one limit. The large consumers (the storage engine and the replication
 * backlog) report exact amounts immediately. If the node has its own process, all other memory of the process,
 * including garbage, is sampled and counts as `rest`. Two thresholds trigger actions:
 *
 * - At `high`, the node compacts sooner, and drops leftover copies of partitions in which it no longer has a role.
 *   Entries are evicted when `busyBytes`, minus the engine's dead records, reaches this threshold
 *   (replication/memory/entry-room.ts).
 * - At `full`, the node releases spare memory. If that is not enough, it rejects operations that need more memory,
 *   except for finishing a change that has begun (`overdraw`).
 *
 * `rest` may fluctuate within a fixed allowance without causing eviction (R105). The room for entries is therefore the
 * same during a backup as after a restart. docs/internals/decisions/0043 explains the sizes.
 */

import { type BufferAllocator, HEAP_ALLOCATOR, youngGenerationBytes } from './process-memory.ts'

export const MEMORY_PURPOSES = ['engine', 'backlog', 'rest'] as const
export type MemoryPurpose = (typeof MEMORY_PURPOSES)[number]

const MIB = 1024 * 1024
/**
 * The reserve for dead records and open segments of the record log is `GARBAGE_SHARE` of the limit plus
 * `GARBAGE_BYTES`.
 */
const GARBAGE_SHARE = 0.06
const GARBAGE_BYTES = 4 * MIB
/**
 * Used instead of `GARBAGE_SHARE` if the limit covers a whole process. The value is about 3 % of 95 %: compaction can
 * keep dead records at 3 % of the log, and the log takes at most 95 % of the limit.
 */
const PROCESS_GARBAGE_SHARE = 0.029
/** The reserve for writes that arrive before eviction has caught up. */
const EVICTION_LAG_BYTES = 8 * MIB
/** The memory that a process uses under ordinary load, excluding its entries, its backlog and V8's young generation. */
const RUNTIME_BYTES = 48 * MIB
/** The reserve for bulk jobs, such as a snapshot or a backup, and for bursts of garbage. */
const JOB_BYTES = 40 * MIB
/**
 * A safety margin below the limit. The margin covers the kernel's own memory for the process, and memory growth between
 * two samples. V8's compiler threads, for example, can allocate at any time.
 */
const MARGIN_SHARE = 1 / 128
const MARGIN_BYTES = 30 * MIB
/**
 * The sampled process memory (`rest`) counts for at most this fraction of `fullBytes`, so that a node can always store
 * some entries.
 */
const REST_SHARE_MAX = 3 / 4

/** Returns the memory usage at which a process with this limit stops allocating memory for entries. */
export function processFullBytes(limitBytes: number): number {
  return Math.floor(limitBytes - Math.min(limitBytes / 8, Math.max(MARGIN_BYTES, limitBytes * MARGIN_SHARE)))
}

export class MemoryAccount {
  readonly limitBytes: number
  /** The memory usage at which allocations are refused. */
  readonly fullBytes: number
  /**
   * The memory usage at which eviction begins. It is `highShare` of the limit, or less if that would leave too little
   * room for the reserves.
   */
  readonly highBytes: number
  readonly allocator: BufferAllocator
  /** The upper bound on `rest`, the sampled memory outside the engine and the backlog. */
  readonly restBytesMax: number
  /**
   * A forecast of `rest`, the memory outside the engine and the backlog. Entries are evicted in advance to make room
   * for the expected growth (transfer-budget.ts).
   */
  expectedRestBytes = 0
  /**
   * Whether snapshots are being loaded. Allocations are then allowed despite a spike in the sampled process memory
   * (`rest`), because a failed allocation would lose the partition that is being loaded.
   */
  isLoading = false
  readonly #usualRestBytes: number
  readonly #tightBytes: number
  #jobBytes: number
  #total = 0
  readonly #held: Record<MemoryPurpose, number> = { engine: 0, backlog: 0, rest: 0 }
  #releaseSpare: ((bytes: number) => void) | undefined
  #overdraft: 'none' | 'open' | 'exceeded' = 'none'

  /**
   * @param processAllocator is passed if the limit applies to the whole process, whose usage is then reported through
   * `observe`
   */
  constructor(limitBytes: number, highShare = 0.85, processAllocator?: BufferAllocator) {
    const isProcess = processAllocator !== undefined
    this.limitBytes = limitBytes
    this.fullBytes = isProcess ? processFullBytes(limitBytes) : limitBytes
    this.restBytesMax = Math.floor(this.fullBytes * REST_SHARE_MAX)
    this.allocator = processAllocator ?? HEAP_ALLOCATOR
    this.#usualRestBytes = isProcess ? RUNTIME_BYTES + youngGenerationBytes(limitBytes) : 0
    const garbageBytes = GARBAGE_BYTES + limitBytes * (isProcess ? PROCESS_GARBAGE_SHARE : GARBAGE_SHARE)
    const fixedBytes = limitBytes - this.fullBytes + garbageBytes + (isProcess ? EVICTION_LAG_BYTES : 0)
    const reserveBytesMax = limitBytes * (isProcess ? 3 / 8 : 1 / 2)
    this.#jobBytes = isProcess ? Math.min(JOB_BYTES, reserveBytesMax - fixedBytes) : 0
    const reserveBytes = Math.min(reserveBytesMax, fixedBytes + this.#jobBytes)
    this.highBytes = Math.floor(Math.min(limitBytes * highShare, limitBytes - reserveBytes))
    this.#tightBytes = this.fullBytes - (isProcess ? EVICTION_LAG_BYTES : 0)
  }

  /** Adds `bytes` to the usage for this purpose. A negative number releases memory. */
  add(purpose: MemoryPurpose, bytes: number): void {
    this.#held[purpose] += bytes
    this.#total += bytes
    if (bytes > 0) this.makeRoom(1)
  }

  /**
   * Registers the callback that releases spare memory. `add` and `makeRoom` call it synchronously with the number of
   * missing bytes.
   */
  onShortage(releaseSpare: (bytes: number) => void): void {
    this.#releaseSpare = releaseSpare
  }

  /** Returns whether `bytes` more bytes fit within the limit, after releasing spare memory if necessary. */
  makeRoom(bytes: number): boolean {
    const missingBytes = this.#total + bytes - this.fullBytes
    if (missingBytes > 0) this.#releaseSpare?.(missingBytes)
    if (this.isLoading && this.busyBytes + bytes <= this.fullBytes) return true
    return this.#total + bytes <= this.fullBytes || this.#overdraft === 'open'
  }

  /**
   * Returns whether memory would be so short that the engine should compact as much as possible. The check assumes an
   * allocation of `bytes`, plus the expected growth of the memory outside the engine and the backlog.
   */
  isTight(bytes: number): boolean {
    return this.#total + Math.max(0, this.expectedRestBytes - this.#held.rest) + bytes > this.#tightBytes
  }

  /** Runs `work` with the limit suspended. Check `mayOverdraw` first, so that overdrafts do not accumulate. */
  overdraw(work: () => void): void {
    this.#overdraft = 'open'
    try {
      work()
    } finally {
      this.#overdraft = 'exceeded'
    }
  }

  /**
   * Returns whether `overdraw` is allowed. After an overdraft, the result is false until usage is within the limit
   * again.
   */
  mayOverdraw(): boolean {
    if (this.#overdraft === 'exceeded' && this.makeRoom(0)) this.#overdraft = 'none'
    return this.#overdraft === 'none'
  }

  /** Records a measurement of the process's memory. The part that is neither engine nor backlog becomes `rest`. */
  observe(bytes: number): void {
    const { engine, backlog, rest } = this.#held
    this.add('rest', Math.min(this.restBytesMax, Math.max(0, bytes - engine - backlog)) - rest)
  }

  /**
   * Lets the final snapshot of a stopping node use part of the safety margin, so that the snapshot causes no eviction.
   */
  allowLastSnapshot(): void {
    this.#jobBytes += (this.limitBytes - this.fullBytes) / 2
  }

  held(purpose: MemoryPurpose): number {
    return this.#held[purpose]
  }

  get totalBytes(): number {
    return this.#total
  }

  /**
   * The memory usage on which eviction is based. Unlike `totalBytes`, it ignores normal fluctuations of the sampled
   * process memory (`rest`), and counts a fixed typical size instead.
   */
  get busyBytes(): number {
    return this.#held.engine + this.overheadBytes
  }

  /**
   * The highest `busyBytes` at which no allocation is refused. The figure assumes that a snapshot or backup is using
   * half of the memory reserved for such jobs.
   */
  get busyBytesMax(): number {
    return this.fullBytes - this.#jobBytes / 2
  }

  /** The part of `busyBytes` that is outside the engine. */
  get overheadBytes(): number {
    const restBytes = Math.max(this.#held.rest, this.expectedRestBytes)
    return this.#held.backlog + Math.max(this.#usualRestBytes, restBytes - this.#jobBytes)
  }

  /**
   * Returns the used fraction of the limit for memory alerts, or 1 while writes are rejected.
   * @param reusableBytes the engine's garbage, which is not counted because it may fill the reserve even on a healthy
   * node
   */
  usedShare(reusableBytes = 0): number {
    return this.level === 'full' ? 1 : (this.#total - reusableBytes) / this.limitBytes
  }

  get level(): 'normal' | 'high' | 'full' {
    if (this.#total >= this.fullBytes) return 'full'
    return this.busyBytes >= this.highBytes ? 'high' : 'normal'
  }
}
