/**
 * Tracks the memory of a node by purpose, against one limit. Large consumers (segments and columns, the backlog) report
 * exactly and at once. If the node has its process to itself, everything else (the JavaScript heap, buffers of
 * connections, frames in flight) is sampled from outside and counts as `rest`. Two watermarks trigger actions:
 *
 * - `high` (default 0.85 of the limit): compact sooner, and drop copies that are only retained. Entries are evicted when
 *   the memory that is no garbage reaches it (replication/memory/entry-room.ts).
 * - `full` (the limit): release spare memory. If that is not enough, reject what would add bytes, except for the rest
 *   of a change that has begun (`overdraw`).
 *
 * Uncollected garbage looks like memory in use. Therefore the smallest of the last SAMPLES samples counts, and `rest`
 * rises only if one of them followed a collection of the whole heap (R105).
 */

export const MEMORY_PURPOSES = ['engine', 'backlog', 'rest'] as const
export type MemoryPurpose = (typeof MEMORY_PURPOSES)[number]

export interface MemorySample {
  readonly bytes: number
  /** Whether the whole heap was collected since the sample before. */
  readonly wasCollected: boolean
}

const SAMPLES = 16
/** Left between eviction and the limit, for dead records and open segments of the record log. */
const GARBAGE_SHARE = 0.06
const GARBAGE_BYTES = 4 * 1024 * 1024
/** What samples leave out of a process: the code of Node.js, native libraries, and buffers that await collection. */
const RUNTIME_BYTES = 64 * 1024 * 1024
/** The JavaScript heap grows to this size under any load, sooner than samples show it. */
const BUSY_HEAP_BYTES = 56 * 1024 * 1024

export class MemoryAccount {
  readonly limitBytes: number
  /** The given share of the limit, or less if garbage and the runtime need more than the rest. */
  readonly highBytes: number
  readonly #busyRestBytes: number
  #total = 0
  readonly #held: Record<MemoryPurpose, number> = { engine: 0, backlog: 0, rest: 0 }
  /** The newest samples, without the bytes that were reported. */
  readonly #samples: MemorySample[] = []
  #releaseSpare: ((bytes: number) => void) | undefined
  #overdraft: 'none' | 'open' | 'exceeded' = 'none'

  /** @param isProcess whether the limit is that of a whole process, of which `observe` gets samples */
  constructor(limitBytes: number, highShare = 0.85, isProcess = false) {
    const runtimeBytes = isProcess ? RUNTIME_BYTES : 0
    this.#busyRestBytes = isProcess ? BUSY_HEAP_BYTES : 0
    this.limitBytes = limitBytes
    const leftBytes = Math.min(limitBytes / 2, limitBytes * GARBAGE_SHARE + GARBAGE_BYTES + runtimeBytes)
    this.highBytes = Math.floor(Math.min(limitBytes * highShare, limitBytes - leftBytes))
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
    const missingBytes = this.#total + bytes - this.limitBytes
    if (missingBytes > 0) this.#releaseSpare?.(missingBytes)
    return this.#total + bytes <= this.limitBytes || this.#overdraft === 'open'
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
  observe({ bytes, wasCollected }: MemorySample): void {
    const { engine, backlog, rest } = this.#held
    this.#samples.push({ bytes: Math.max(0, bytes - engine - backlog), wasCollected })
    if (this.#samples.length > SAMPLES) this.#samples.shift()
    const leastBytes = Math.min(...this.#samples.map((sample) => sample.bytes))
    if (leastBytes < rest || this.#samples.some((sample) => sample.wasCollected))
      this.add('rest', leastBytes - rest)
  }

  held(purpose: MemoryPurpose): number {
    return this.#held[purpose]
  }

  get totalBytes(): number {
    return this.#total
  }

  /** `totalBytes`, with the heap that the node has under load. */
  get busyBytes(): number {
    return this.#total + Math.max(0, this.#busyRestBytes - this.#held.rest)
  }

  get level(): 'normal' | 'high' | 'full' {
    if (this.#total >= this.limitBytes) return 'full'
    return this.#total >= this.highBytes ? 'high' : 'normal'
  }
}
