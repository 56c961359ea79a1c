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
 * Memory is reserved for the overhead of the engine's record log: deleted records and partly filled segments. The
 * reserve is `GARBAGE_SHARE` of the memory limit plus `GARBAGE_BYTES`.
 */
const GARBAGE_SHARE = 0.06
const GARBAGE_BYTES = 4 * MIB
/**
 * Replaces `GARBAGE_SHARE` if the memory limit covers the whole process. The engine's record log then takes at most 95
 * % of the limit, and compaction can keep garbage at 3 % of that log. The product is about 2.9 %.
 */
const PROCESS_GARBAGE_SHARE = 0.029
/** The reserve for writes that arrive before eviction has caught up. */
const EVICTION_LAG_BYTES = 8 * MIB
/**
 * The memory that a process needs under ordinary load, excluding the cached entries, the replication backlog and V8's
 * young generation.
 */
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
 * Caps how much of the measured process overhead (`rest`) is counted, as a fraction of `fullBytes`. The cap ensures
 * that a node always has room for some entries.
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
   * The memory usage at which eviction begins. It is normally `highShare` of the limit, but is lower if more headroom
   * is needed for the reserves defined above.
   */
  readonly highBytes: number
  readonly allocator: BufferAllocator
  /**
   * The maximum that is counted for `rest`, the measured process memory outside the storage engine and the replication
   * backlog.
   */
  readonly restBytesMax: number
  /**
   * A forecast of `rest`, the process memory outside the storage engine and the replication backlog. The node evicts
   * entries in advance to make room for the expected growth (transfer-budget.ts).
   */
  expectedRestBytes = 0
  /**
   * The part of the engine's memory that holds large values which are not stored yet. Many of them only replace another
   * value, so they count as a burst, for which nothing is evicted while the reserve for bursts lasts.
   */
  incomingBytes = 0
  /**
   * Whether snapshots are being loaded. Allocations are then allowed despite a spike in the sampled process memory
   * (`rest`), because a failed allocation would lose the partition that is being loaded.
   */
  isLoading = false
  /** How often a write or an allocation has been refused for lack of memory. */
  refusalCount = 0
  readonly #usualRestBytes: number
  readonly #tightBytes: number
  #jobBytes: number
  #total = 0
  readonly #held: Record<MemoryPurpose, number> = { engine: 0, backlog: 0, rest: 0 }
  #releaseSpare: ((bytes: number) => void) | undefined
  #overdraft: 'none' | 'open' | 'exceeded' = 'none'

  /**
   * @param processAllocator pass this only if the limit applies to the whole process. The caller must then report the
   * process's memory usage through `observe`.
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
   * Returns whether allocating `bytes` would leave so little memory that the engine should compact as much as possible.
   * The check includes the growth that `expectedRestBytes` forecasts.
   */
  isTight(bytes: number): boolean {
    return this.#total + Math.max(0, this.expectedRestBytes - this.#held.rest) + bytes > this.#tightBytes
  }

  /**
   * Runs `work`, and lets it allocate beyond the memory limit. Call `mayOverdraw` first, so that repeated calls cannot
   * exceed the limit further and further.
   */
  overdraw(work: () => void): void {
    this.#overdraft = 'open'
    try {
      work()
    } finally {
      this.#overdraft = 'exceeded'
    }
  }

  /**
   * Returns whether `overdraw` may be called. After each call of `overdraw`, the result is false until memory usage is
   * back within the limit.
   */
  mayOverdraw(): boolean {
    if (this.#overdraft === 'exceeded' && this.makeRoom(0)) this.#overdraft = 'none'
    return this.#overdraft === 'none'
  }

  /**
   * Records a measurement of the process's total memory. Whatever the storage engine and the replication backlog do not
   * account for is counted as `rest`.
   */
  observe(bytes: number): void {
    const { engine, backlog, rest } = this.#held
    this.add('rest', Math.min(this.restBytesMax, Math.max(0, bytes - engine - backlog)) - rest)
  }

  /**
   * Lets the final snapshot of a stopping node use half of the safety margin and the reserve for new writes before it
   * causes eviction. The snapshot takes about 20 MiB, and after bursts a process may have nothing left of `JOB_BYTES`.
   */
  allowLastSnapshot(): void {
    this.#jobBytes += (this.limitBytes + this.fullBytes) / 2 - this.#tightBytes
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
   * The highest value that `busyBytes` can reach before allocations are refused. It leaves room for half of the memory
   * reserved for snapshots and backups.
   */
  get busyBytesMax(): number {
    return this.fullBytes - this.#jobBytes / 2
  }

  /** The amount by which `busyBytes` exceeds the memory of the engine. */
  get overheadBytes(): number {
    const restBytes = Math.max(this.#held.rest, this.expectedRestBytes) + this.incomingBytes
    const countedBytes = Math.max(this.#usualRestBytes, restBytes - this.#jobBytes)
    return this.#held.backlog + countedBytes - this.incomingBytes
  }

  /**
   * Returns whether bursts have taken the free room for entries and half of their reserve, so that more would soon evict.
   * @param unsampledBytes memory that may have been allocated since the last call of `observe`
   */
  isReserveLow(unsampledBytes: number): boolean {
    const { engine, backlog, rest } = this.#held
    const burstBytes =
      Math.max(rest, this.expectedRestBytes) + unsampledBytes + this.incomingBytes - this.#usualRestBytes
    const freeBytes = this.highBytes - (engine - this.incomingBytes + backlog + this.#usualRestBytes)
    return burstBytes >= Math.max(0, freeBytes) + this.#jobBytes / 2
  }

  /**
   * Returns the fraction of the memory limit that is in use, or 1 while writes are rejected. Memory alerts are based on
   * this value.
   * @param reusableBytes the size of the engine's garbage. It is subtracted, because even a healthy node may fill its
   * memory reserve with garbage.
   */
  usedShare(reusableBytes = 0): number {
    return this.level === 'full' ? 1 : (this.#total - reusableBytes) / this.limitBytes
  }

  get level(): 'normal' | 'high' | 'full' {
    if (this.#total >= this.fullBytes) return 'full'
    return this.busyBytes >= this.highBytes ? 'high' : 'normal'
  }
}
