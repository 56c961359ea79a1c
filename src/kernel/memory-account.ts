/**
 * Tracks the memory of a node by purpose, against one limit. Large consumers (segments and columns, the backlog) report
 * exactly and at once. If the node has its process to itself, everything else that the kernel charges to the process is
 * sampled and counts as `rest`, garbage included. Two watermarks trigger actions:
 *
 * - `high`: compact sooner, and drop copies that are only retained. Entries are evicted when `busyBytes`, without the
 *   engine's dead records, reaches it (replication/memory/entry-room.ts).
 * - `full`: release spare memory. If that is not enough, reject what would add bytes, except for the rest of a change
 *   that has begun (`overdraw`).
 *
 * `rest` has a fixed allowance, within which it evicts nothing (R105). The room for entries is therefore the same during a
 * backup and after a restart. docs/internals/decisions/0043 has the reasons for the sizes.
 */

import { type BufferAllocator, HEAP_ALLOCATOR, youngGenerationBytes } from './process-memory.ts'

export const MEMORY_PURPOSES = ['engine', 'backlog', 'rest'] as const
export type MemoryPurpose = (typeof MEMORY_PURPOSES)[number]

const MIB = 1024 * 1024
/** The reserve for dead records and for the open segments of the record log is this share and these bytes. */
const GARBAGE_SHARE = 0.06
const GARBAGE_BYTES = 4 * MIB
/** Compaction can keep dead records at 3 % of the log. In a process, the log is at most 95 % of the limit. */
const PROCESS_GARBAGE_SHARE = 0.029
/** Eviction takes a moment, during which writes need this memory. */
const EVICTION_LAG_BYTES = 8 * MIB
/** What a process takes under ordinary load, apart from its entries, its backlog and V8's young generation. */
const RUNTIME_BYTES = 48 * MIB
/** The reserve for bulk jobs, such as a snapshot or a backup, and for bursts of garbage. */
const JOB_BYTES = 40 * MIB
/**
 * The margin below the limit covers the kernel's own memory for the process, and the growth between two samples.
 * The compiler's threads, for example, allocate at any time.
 */
const MARGIN_SHARE = 1 / 128
const MARGIN_BYTES = 30 * MIB
/** `rest` never counts for more than this share of `fullBytes`, so that a node can always store some entries. */
const REST_SHARE_MAX = 3 / 4

/** The memory at which a process with this limit stops allocating for entries. */
export function processFullBytes(limitBytes: number): number {
  return Math.floor(limitBytes - Math.min(limitBytes / 8, Math.max(MARGIN_BYTES, limitBytes * MARGIN_SHARE)))
}

export class MemoryAccount {
  readonly limitBytes: number
  /** The memory at which allocations are refused. */
  readonly fullBytes: number
  /** The given share of the limit, or less if the reserves need more than the remainder. */
  readonly highBytes: number
  readonly allocator: BufferAllocator
  /** `rest` never counts for more than this. */
  readonly restBytesMax: number
  /** The size that `rest` is about to reach. Entries are evicted for it in advance (transfer-budget.ts). */
  expectedRestBytes = 0
  /** While snapshots are loaded, a burst of `rest` refuses nothing, because that would lose a partition. */
  isLoading = false
  readonly #usualRestBytes: number
  readonly #tightBytes: number
  #jobBytes: number
  #total = 0
  readonly #held: Record<MemoryPurpose, number> = { engine: 0, backlog: 0, rest: 0 }
  #releaseSpare: ((bytes: number) => void) | undefined
  #overdraft: 'none' | 'open' | 'exceeded' = 'none'

  /** @param processAllocator is given if the limit is that of a whole process, of which `observe` gets samples */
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

  /** Adds `bytes`; a negative number releases them. */
  add(purpose: MemoryPurpose, bytes: number): void {
    this.#held[purpose] += bytes
    this.#total += bytes
    if (bytes > 0) this.makeRoom(1)
  }

  /** Names the holder of spare memory. It is called with the bytes that are missing, from within `add` and `makeRoom`. */
  onShortage(releaseSpare: (bytes: number) => void): void {
    this.#releaseSpare = releaseSpare
  }

  /** Whether `bytes` more stay within the limit. Spare memory is released if they need it. */
  makeRoom(bytes: number): boolean {
    const missingBytes = this.#total + bytes - this.fullBytes
    if (missingBytes > 0) this.#releaseSpare?.(missingBytes)
    if (this.isLoading && this.busyBytes + bytes <= this.fullBytes) return true
    return this.#total + bytes <= this.fullBytes || this.#overdraft === 'open'
  }

  /** Whether `bytes` more, with the expected growth of `rest`, call for all the compaction that is possible. */
  isTight(bytes: number): boolean {
    return this.#total + Math.max(0, this.expectedRestBytes - this.#held.rest) + bytes > this.#tightBytes
  }

  /** Runs `work` without the limit. Callers ask `mayOverdraw` first, so that one overdraft does not add to another. */
  overdraw(work: () => void): void {
    this.#overdraft = 'open'
    try {
      work()
    } finally {
      this.#overdraft = 'exceeded'
    }
  }

  /** False from an overdraft until the account is within its limit again. */
  mayOverdraw(): boolean {
    if (this.#overdraft === 'exceeded' && this.makeRoom(0)) this.#overdraft = 'none'
    return this.#overdraft === 'none'
  }

  /** Takes a sample of the process; the part not reported otherwise becomes `rest`. */
  observe(bytes: number): void {
    const { engine, backlog, rest } = this.#held
    this.add('rest', Math.min(this.restBytesMax, Math.max(0, bytes - engine - backlog)) - rest)
  }

  /** Lets the last snapshot of a stopping node use a part of the margin, so that nothing is evicted for it. */
  allowLastSnapshot(): void {
    this.#jobBytes += (this.limitBytes - this.fullBytes) / 2
  }

  held(purpose: MemoryPurpose): number {
    return this.#held[purpose]
  }

  get totalBytes(): number {
    return this.#total
  }

  /** The memory that decides on eviction: `totalBytes`, with the usual `rest` unless `rest` exceeds its allowance. */
  get busyBytes(): number {
    return this.#held.engine + this.overheadBytes
  }

  /** The `busyBytes` that a node can reach without refusals, while a bulk job takes half of its reserve. */
  get busyBytesMax(): number {
    return this.fullBytes - this.#jobBytes / 2
  }

  /** The part of `busyBytes` that is outside the engine. */
  get overheadBytes(): number {
    const restBytes = Math.max(this.#held.rest, this.expectedRestBytes)
    return this.#held.backlog + Math.max(this.#usualRestBytes, restBytes - this.#jobBytes)
  }

  /**
   * The share of the limit that alerts judge, or 1 while writes are rejected.
   * @param reusableBytes the engine's garbage, which may fill the reserve of a healthy node
   */
  usedShare(reusableBytes = 0): number {
    return this.level === 'full' ? 1 : (this.#total - reusableBytes) / this.limitBytes
  }

  get level(): 'normal' | 'high' | 'full' {
    if (this.#total >= this.fullBytes) return 'full'
    return this.busyBytes >= this.highBytes ? 'high' : 'normal'
  }
}
